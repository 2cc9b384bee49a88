import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.util.Objects;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.kafka.common.KafkaFuture;

/** Runs checks and prints one result line for each: ok, or FAIL, TIME or skip with the reason. */
final class Checks {
    static final String BOOTSTRAP = System.getenv("BOOTSTRAP");

    private Checks() {
    }

    interface Body {
        void run() throws Exception;
    }

    static final class Skip extends RuntimeException {
        Skip(String why) {
            super(why);
        }
    }

    /** A timeout that a lost record cannot cause. It is the only failure that permits a rerun. */
    static final class RerunnableTimeout extends TimeoutException {
        RerunnableTimeout(String what) {
            super(what);
        }
    }

    static void check(String name, Body body) {
        try {
            body.run();
            System.out.println("ok " + name);
        } catch (Skip why) {
            System.out.println("skip " + name + ": " + why.getMessage());
        } catch (Throwable error) {
            StringBuilder text = new StringBuilder(String.valueOf(error));
            if (error.getCause() != null) {
                text.append(" caused by ").append(error.getCause());
            }
            for (StackTraceElement frame : error.getStackTrace()) {
                if (frame.getClassName().endsWith("Suite")) {
                    text.append(" (").append(frame.getFileName()).append(':').append(frame.getLineNumber()).append(')');
                    break;
                }
            }
            boolean isTimeout = error instanceof RerunnableTimeout && error.getSuppressed().length == 0;
            System.out.println((isTimeout ? "TIME " : "FAIL ") + name + ": " + text.toString().replace('\n', ' '));
        }
    }

    static void equal(Object found, Object expected, String what) {
        if (!Objects.equals(found, expected)) {
            throw new AssertionError(what + " is " + found + ", expected " + expected);
        }
    }

    static void isTrue(boolean condition, String what) {
        if (!condition) {
            throw new AssertionError(what);
        }
    }

    /** Returns the result of an admin call, once every live broker has its changes. */
    static <T> T get(KafkaFuture<T> future) throws Exception {
        T result;
        try {
            result = future.get(20, TimeUnit.SECONDS);
        } catch (TimeoutException error) {
            throw new RerunnableTimeout("an admin call has no result after 20 s");
        }
        control("wait_for_metadata");
        return result;
    }

    /** Returns the error that a call fails with, which must be of the expected class. */
    static <E extends Throwable> E refused(Class<E> expected, KafkaFuture<?> future) throws Exception {
        try {
            Object value = future.get(20, TimeUnit.SECONDS);
            throw new AssertionError("expected " + expected.getSimpleName() + ", but the call returned " + value);
        } catch (ExecutionException error) {
            if (expected.isInstance(error.getCause())) {
                return expected.cast(error.getCause());
            }
            throw new AssertionError("expected " + expected.getSimpleName() + ", was " + error.getCause());
        } catch (TimeoutException error) {
            throw new AssertionError("expected " + expected.getSimpleName() + ", but the call timed out");
        }
    }

    /** Makes the runner call a method of the server, such as stop, and waits until it has done so. */
    static void control(String command) throws Exception {
        try (Socket socket = new Socket("127.0.0.1", Integer.parseInt(System.getenv("CONTROL_PORT")))) {
            socket.getOutputStream().write((command + "\n").getBytes(StandardCharsets.UTF_8));
            String answer = new BufferedReader(new InputStreamReader(socket.getInputStream())).readLine();
            if (answer != null && answer.startsWith("TIME ")) {
                throw new RerunnableTimeout(command + ": " + answer);
            }
            equal(answer, "done", command);
        }
    }
}
