/* Preloaded into a broker to make its flushes slow, while the file $SLOW_SYNC_FILE exists.
 * Each delayed call appends a byte to that file, so the scenario can verify that the delay took effect. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static void delay(void) {
    int counter = open(getenv("SLOW_SYNC_FILE"), O_WRONLY | O_APPEND | O_CLOEXEC);
    if (counter < 0) return;
    if (write(counter, ".", 1) == 1) usleep(DELAY_MS * 1000);
    close(counter);
}

int fsync(int file) {
    delay();
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    delay();
    return syscall(SYS_fdatasync, file);
}
