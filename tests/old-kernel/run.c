// Runs a command as if on Linux 3.10, as far as a seccomp filter can imitate that kernel.
//
//     old-kernel ENOSYS|EPERM COMMAND [ARGUMENT...]
//
// The first argument is the error for newer system calls: the kernel returns ENOSYS, and the seccomp profile of an old container
// runtime EPERM. Anything that is not in interfaces.h kills the command with SIGSYS, which a shell or a pod shows as exit code 159.
#define _GNU_SOURCE
#include <errno.h>
#include <linux/filter.h>
#include <linux/if_packet.h>
#include <linux/netlink.h>
#include <linux/seccomp.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/personality.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

// Debian 12's headers lack these.
#ifndef PR_GET_AUXV
#define PR_GET_AUXV 0x41555856
#endif
#ifndef TCP_RTO_MAX_MS
#define TCP_RTO_MAX_MS 44
#endif

static struct sock_filter instructions[BPF_MAXINSNS];
static struct sock_fprog program = {.filter = instructions};

static void append(struct sock_filter instruction) { instructions[program.len++] = instruction; }

static void append_return(unsigned action) { append((struct sock_filter)BPF_STMT(BPF_RET | BPF_K, action)); }

// Adds two instructions, which skip the next ones unless a field of seccomp_data has this value.
static void require(unsigned offset, unsigned value, unsigned char skipped) {
  append((struct sock_filter)BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offset));
  append((struct sock_filter)BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, value, 0, skipped));
}

// The offset of the lower half of an argument, on a little-endian machine.
static unsigned argument(unsigned index) { return offsetof(struct seccomp_data, args) + index * sizeof(__u64); }

static void allow_if_old(const char *since, unsigned error) {
  append_return(strverscmp(since, "3.10") <= 0 ? SECCOMP_RET_ALLOW : SECCOMP_RET_ERRNO | error);
}

static void add_call(unsigned call, const char *since, unsigned error) {
  require(offsetof(struct seccomp_data, nr), call, 1);
  allow_if_old(since, error);
}

static void add_operation(unsigned call, unsigned index, unsigned value, const char *since) {
  require(offsetof(struct seccomp_data, nr), call, 3);
  require(argument(index), value, 1);
  allow_if_old(since, EINVAL);
}

static void add_option(unsigned call, unsigned level, unsigned name, const char *since) {
  require(offsetof(struct seccomp_data, nr), call, 5);
  require(argument(1), level, 3);
  require(argument(2), name, 1);
  allow_if_old(since, ENOPROTOOPT);
}

static void build_filter(unsigned error) {
#define CALL(name, since) add_call(SYS_##name, since, error);
#define IOCTL(request, since) add_operation(SYS_ioctl, 1, request, since);
#define PRCTL(option, since) add_operation(SYS_prctl, 0, option, since);
#define OPTION(level, name, since)                \
  add_option(SYS_setsockopt, level, name, since); \
  add_option(SYS_getsockopt, level, name, since);
#include "interfaces.h"
  append_return(SECCOMP_RET_KILL_PROCESS);
}

int main(int count, char **arguments) {
  if (count < 3 || (strcmp(arguments[1], "ENOSYS") != 0 && strcmp(arguments[1], "EPERM") != 0)) {
    fputs("usage: old-kernel ENOSYS|EPERM COMMAND [ARGUMENT...]\n", stderr);
    return 2;
  }
  build_filter(strcmp(arguments[1], "EPERM") == 0 ? EPERM : ENOSYS);
  // UNAME26 is the only way to have uname report an old version, which is then 2.6.
  if (personality(UNAME26) < 0 || prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0 || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program) < 0) {
    perror("old-kernel: cannot install the filter");
    return 1;
  }
  execv(arguments[2], arguments + 2);
  perror(arguments[2]);
  return 1;
}
