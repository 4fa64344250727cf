// The system calls and socket options that the static binary uses, including those of glibc and the crates, each with the Linux version
// that introduced it. run.c allows those of Linux 3.10, and lets the others fail. README.md lists what seccomp cannot see.
//
// If a test ends with SIGSYS, `strace -f` or the kernel's log shows the call. Add it with its version from syscalls(2).

// Newer than Linux 3.10, each with what happens without it.
CALL(clone3, "5.3")                          // glibc uses clone; see src/process/clone3.rs
CALL(getrandom, "3.17")                      // Rust and the crates read /dev/urandom
CALL(rseq, "4.18")                           // glibc does without
CALL(sched_getattr, "3.14")                  // the layer 2 threads keep the default time slice
CALL(sched_setattr, "3.14")                  // likewise
CALL(statx, "4.11")                          // Rust uses newfstatat
PRCTL(PR_GET_AUXV, "6.4")                    // rustix reads /proc/self/auxv
OPTION(SOL_SOCKET, SO_MEMINFO, "4.12")       // the forwarding check is inactive
OPTION(IPPROTO_TCP, TCP_RTO_MAX_MS, "6.15")  // BGP retransmits with the default backoff
OPTION(SOL_PACKET, PACKET_IGNORE_OUTGOING, "4.20") // ping and NDP have a packet socket for each IP family
OPTION(SOL_NETLINK, NETLINK_GET_STRICT_CHK, "4.20") // with 2,000 routes or a multipath route, a spare port announces

// Processes, threads and signals
CALL(clone, "1.0")
CALL(execve, "1.0")
CALL(exit, "1.0")
CALL(exit_group, "2.6")
CALL(futex, "2.6")
CALL(getegid, "1.0")
CALL(geteuid, "1.0")
CALL(getpid, "1.0")
CALL(gettid, "2.4.11")
CALL(getuid, "1.0")
CALL(prlimit64, "2.6.36")
CALL(restart_syscall, "2.6")
CALL(rt_sigaction, "2.2")
CALL(rt_sigprocmask, "2.2")
CALL(rt_sigreturn, "2.2")
CALL(sched_getaffinity, "2.6")
CALL(sched_yield, "2.0")
CALL(set_robust_list, "2.6.17")
CALL(set_tid_address, "2.6")
CALL(setns, "3.0")
CALL(sigaltstack, "2.2")
CALL(uname, "1.0")
CALL(unshare, "2.6.16")
CALL(wait4, "1.0")
PRCTL(PR_SET_NAME, "2.6.9")
PRCTL(PR_SET_NO_NEW_PRIVS, "3.5")
PRCTL(PR_SET_SECCOMP, "3.5") // with a filter

// Memory and time
CALL(brk, "1.0")
CALL(clock_gettime, "2.6")
CALL(clock_nanosleep, "2.6")
CALL(madvise, "2.4")
CALL(mmap, "1.0")
CALL(mprotect, "1.0")
CALL(mremap, "2.0")
CALL(munmap, "1.0")

// Files
CALL(close, "1.0")
CALL(epoll_create1, "2.6.27")
CALL(epoll_ctl, "2.6")
CALL(epoll_pwait, "2.6.19")
CALL(eventfd2, "2.6.27")
CALL(fcntl, "1.0")
CALL(fstat, "1.0")
CALL(fsync, "1.0")
CALL(getcwd, "2.2")
CALL(getdents64, "2.4")
CALL(inotify_add_watch, "2.6.13")
CALL(inotify_init1, "2.6.27")
CALL(inotify_rm_watch, "2.6.13")
CALL(lseek, "1.0")
CALL(newfstatat, "2.6.16")
CALL(openat, "2.6.16")
CALL(pipe2, "2.6.27")
CALL(ppoll, "2.6.16")
CALL(read, "1.0")
CALL(readlinkat, "2.6.16")
CALL(renameat, "2.6.16")
CALL(timerfd_create, "2.6.25")
CALL(timerfd_settime, "2.6.25")
CALL(write, "1.0")
CALL(writev, "2.0")

#ifdef __x86_64__
CALL(access, "1.0")
CALL(arch_prctl, "2.6")
CALL(dup2, "1.0")
CALL(epoll_wait, "2.6")
CALL(open, "1.0")
CALL(poll, "2.0.36")
CALL(readlink, "1.0")
#endif

// Sockets
CALL(accept4, "2.6.28")
CALL(bind, "2.0")
CALL(connect, "2.0")
CALL(getpeername, "2.0")
CALL(getsockname, "2.0")
CALL(listen, "2.0")
CALL(recvfrom, "2.0")
CALL(recvmsg, "2.0")
CALL(sendmmsg, "3.0")
CALL(sendmsg, "2.0")
CALL(sendto, "2.0")
CALL(shutdown, "2.0")
CALL(socket, "2.0")
CALL(socketpair, "2.0")

// For ioctls and socket options, "2.6" stands for 2.6.0 or earlier.
IOCTL(FIONBIO, "2.6")
IOCTL(FIONREAD, "2.6")
IOCTL(SIOCGIFINDEX, "2.6")
IOCTL(SIOCGIFNAME, "2.6")
IOCTL(TCGETS, "2.6")
OPTION(SOL_SOCKET, SO_ATTACH_FILTER, "2.6")
OPTION(SOL_SOCKET, SO_BINDTODEVICE, "2.6")
OPTION(SOL_SOCKET, SO_BROADCAST, "2.6")
OPTION(SOL_SOCKET, SO_ERROR, "2.6")
OPTION(SOL_SOCKET, SO_KEEPALIVE, "2.6")
OPTION(SOL_SOCKET, SO_LINGER, "2.6")
OPTION(SOL_SOCKET, SO_RCVBUF, "2.6")
OPTION(SOL_SOCKET, SO_RCVTIMEO, "2.6")
OPTION(SOL_SOCKET, SO_REUSEADDR, "2.6")
OPTION(SOL_SOCKET, SO_SNDBUF, "2.6")
OPTION(SOL_PACKET, PACKET_ADD_MEMBERSHIP, "2.6")
OPTION(IPPROTO_IP, IP_MINTTL, "2.6.34")
OPTION(IPPROTO_IP, IP_PKTINFO, "2.6")
OPTION(IPPROTO_IP, IP_RECVERR, "2.6")
OPTION(IPPROTO_IP, IP_RECVTTL, "2.6")
OPTION(IPPROTO_IP, IP_TOS, "2.6")
OPTION(IPPROTO_IP, IP_TTL, "2.6")
OPTION(IPPROTO_IPV6, IPV6_ADD_MEMBERSHIP, "2.6")
OPTION(IPPROTO_IPV6, IPV6_DROP_MEMBERSHIP, "2.6")
OPTION(IPPROTO_IPV6, IPV6_MINHOPCOUNT, "2.6.35")
OPTION(IPPROTO_IPV6, IPV6_RECVERR, "2.6")
OPTION(IPPROTO_IPV6, IPV6_RECVHOPLIMIT, "2.6.14")
OPTION(IPPROTO_IPV6, IPV6_RECVPKTINFO, "2.6.14")
OPTION(IPPROTO_IPV6, IPV6_TCLASS, "2.6.14")
OPTION(IPPROTO_IPV6, IPV6_UNICAST_HOPS, "2.6")
OPTION(IPPROTO_IPV6, IPV6_V6ONLY, "2.6")
OPTION(IPPROTO_TCP, TCP_KEEPCNT, "2.6")
OPTION(IPPROTO_TCP, TCP_KEEPIDLE, "2.6")
OPTION(IPPROTO_TCP, TCP_KEEPINTVL, "2.6")
OPTION(IPPROTO_TCP, TCP_MD5SIG, "2.6.20")
OPTION(IPPROTO_TCP, TCP_NODELAY, "2.6")
OPTION(IPPROTO_TCP, TCP_QUICKACK, "2.6")
OPTION(IPPROTO_TCP, TCP_USER_TIMEOUT, "2.6.37")
