// The library that delays.rs preloads into servers. SYNC_MS is defined on the compiler's command line.
#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// Syncs a file, and sleeps for the rest of SYNC_MS.
static int sync_slowly(long call, int fd) {
    struct timespec end;
    clock_gettime(CLOCK_MONOTONIC, &end);
    end.tv_nsec += SYNC_MS * 1000000L;
    end.tv_sec += end.tv_nsec / 1000000000L;
    end.tv_nsec %= 1000000000L;

    int result = syscall(call, fd);
    while (SYNC_MS && clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL) == EINTR) {}
    return result;
}

int fsync(int fd) { return sync_slowly(SYS_fsync, fd); }
int fdatasync(int fd) { return sync_slowly(SYS_fdatasync, fd); }

// Connects to the port in the variable BENCH_PROXY_<port>, if that is set. IPv4 and IPv6 have the port at one offset.
int connect(int fd, const struct sockaddr *address, socklen_t length) {
    struct sockaddr_in6 target = {0};
    if (length <= sizeof target && (address->sa_family == AF_INET || address->sa_family == AF_INET6)) {
        char name[32];
        memcpy(&target, address, length);
        snprintf(name, sizeof name, "BENCH_PROXY_%d", ntohs(target.sin6_port));
        const char *proxy = getenv(name);
        if (proxy) {
            target.sin6_port = htons(atoi(proxy));
            return syscall(SYS_connect, fd, &target, length);
        }
    }
    return syscall(SYS_connect, fd, address, length);
}
