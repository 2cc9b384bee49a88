# Shared by packaging/build and packaging/check: their arguments, the names of the packages, and the tools' options.
set -euo pipefail
umask 022
target=$(realpath -m "${CARGO_TARGET_DIR:-$(dirname "${BASH_SOURCE[0]}")/../target}")
cd "$(dirname "${BASH_SOURCE[0]}")/.."

checkout=$PWD
packages=$target/packages
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
host=$(uname -m)
declare -A debian_arch=([x86_64]=amd64 [aarch64]=arm64)

# The "architecture" macos is aarch64-apple-darwin.
rust_target() { if [[ $1 == macos ]]; then echo aarch64-apple-darwin; else echo "$1-unknown-linux-gnu"; fi; }
archive_name() { if [[ $1 == macos ]]; then echo "milena-$version-macos-aarch64"; else echo "milena-$version-linux-$1"; fi; }
archive_file() { echo "$packages/$(archive_name "$1").tar.gz"; }
wheel_file() {
    local platform=manylinux2014_$1.manylinux_2_17_$1
    [[ $1 != macos ]] || platform=macosx_11_0_arm64
    echo "$packages/milena-$version-py3-none-$platform.whl"
}
deb_file() { echo "$packages/milena_${version}_${debian_arch[$1]}.deb"; }
image_file=$packages/milena-$version-image-$host.tar.gz

scratch=$(mktemp -d)
trap remove_scratch EXIT

remove_scratch() {
    # Without root, the files of an image belong to subordinate user ids.
    if ((EUID != 0)) && [[ -d $scratch/images ]]; then
        buildah unshare rm -rf "$scratch/images"
    fi
    rm -rf --one-file-system "$scratch"
}

fail() {
    echo "$0: $*" >&2
    exit 1
}

# select_packages ARGUMENT...: sets the arrays architectures, kinds and emulators.
select_packages() {
    local argument arch
    architectures=() kinds=() emulators=()
    for argument; do
        case $argument in
            x86_64 | aarch64 | macos) architectures+=("$argument") ;;
            wheel | archive | deb | image | chart) kinds+=("$argument") ;;
            *) fail "usage: [x86_64|aarch64|macos]... [wheel|archive|deb|image|chart]..." ;;
        esac
    done
    ((${#architectures[@]})) || architectures=(x86_64 aarch64 macos)
    ((${#kinds[@]})) || kinds=(wheel archive deb image chart)
    for arch in "${architectures[@]}"; do
        [[ $arch == "$host" || $arch == macos ]] || emulators+=("qemu-$arch")
    done
}

selected() {
    [[ " ${architectures[*]} ${kinds[*]} " == *" $1 "* ]]
}

# require KIND PROGRAM...: fails if the kind is selected and a program is missing.
require() {
    local program
    selected "$1" || return 0
    for program in "${@:2}"; do
        type -P "$program" >/dev/null || fail "$1 needs $program; the first lines of this script list the tools"
    done
}

# for_each_package ACTION: calls the function ACTION_KIND for the selected packages, in the order of their dependencies.
for_each_package() {
    local arch kind
    for arch in "${architectures[@]}"; do
        for kind in wheel archive deb image; do
            selected "$kind" || continue
            if [[ $arch == macos && ($kind == deb || $kind == image) ]]; then
                continue
            elif [[ $kind == image && $arch != "$host" ]]; then
                printf '\n-- image for %s: skipped on %s\n' "$arch" "$host"
            else
                printf '\n-- %s for %s\n' "$kind" "$arch"
                "$1_$kind" "$arch"
            fi
        done
    done
    if selected chart; then
        printf '\n-- chart\n'
        "$1_chart"
    fi
}

# unpack_archive ARCH DIRECTORY
unpack_archive() {
    mkdir -p "$2"
    tar --extract --file "$(archive_file "$1")" --directory "$2" --strip-components 1
}

# launcher ARCH BINARY SCRIPT: writes a script that runs the binary, under QEMU if it is for another architecture.
launcher() {
    local command=("$2")
    [[ $1 == "$host" ]] || command=("qemu-$1" -L "/usr/$1-linux-gnu" "$2")
    printf '#!/bin/bash\nexec %s "$@"\n' "${command[*]@Q}" >"$3"
    chmod +x "$3"
}

# debian_root DESTINATION OPTION...: installs a minimal Debian system into a directory or a tar file.
debian_root() {
    mmdebstrap --quiet --variant=apt --customize-hook='rm -f "$1"/etc/hostname "$1"/etc/resolv.conf' "${@:2}" trixie "$1"
}

# These options need no container runtime, and leave the user's own images alone.
buildah() {
    BUILDAH_ISOLATION=chroot command buildah --storage-driver vfs --root "$scratch/images" --runroot "$scratch/images/run" "$@"
}
# buildah's default limits can exceed the hard limits of the machine.
buildah_limits=(--ulimit nofile=4096:4096 --ulimit nproc=4096:4096)
