# Sourced by release/build and tests/release/emulated: compiles on amd64 for the architecture $arch, as Kubernetes names it.
# shellcheck shell=bash disable=SC2154 # the caller sets arch

case $arch in
arm64) debian_arch=arm64 target=aarch64-unknown-linux-gnu toolchain=aarch64-linux-gnu qemu=qemu-aarch64 ;;
arm) debian_arch=armhf target=armv7-unknown-linux-gnueabihf toolchain=arm-linux-gnueabihf qemu=qemu-arm ;;
*) echo "unknown architecture \"$arch\": choose arm64 or arm" >&2 && exit 2 ;;
esac

cross_cargo() { # COMMAND OPTION...
  CARGO_TARGET_DIR=target/cross release/debian-testing rustc cargo {libstd-rust-dev,libc6-dev}:"$debian_arch" "gcc-$toolchain" lld qemu-user -- \
    cargo "$1" --target "$target" --config "target.$target.linker='$toolchain-gcc'" --config "target.$target.runner='$qemu'" "${@:2}"
}
