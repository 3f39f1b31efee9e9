// Faults of a disk, for LD_PRELOAD. While $DISK_FAULT is a symbolic link to "SECONDS DIRECTORY", syncs in that directory take so
// long; with "inf" they hang. While $DISK_FULL exists, each disk reports 1 MiB of free space. Deleting a snapshot takes
// $DISK_UNLINK_SECONDS.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static double delay_of(int fd) {
    char fault[PATH_MAX] = "", path[PATH_MAX] = "", link[32], *directory;
    if (readlink(getenv("DISK_FAULT"), fault, sizeof fault - 1) < 0) return 0;
    double seconds = strtod(fault, &directory);
    directory++;

    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) < 0) return 0;
    return strncmp(path, directory, strlen(directory)) == 0 ? seconds : 0;
}

static int sync_slowly(long call, int fd) {
    static atomic_flag is_reported = ATOMIC_FLAG_INIT;
    for (double began = now(); now() - began < delay_of(fd); usleep(10000)) {
        if (!atomic_flag_test_and_set(&is_reported)) fputs("disk fault: delaying syncs\n", stderr);
    }
    return syscall(call, fd);
}

int fsync(int fd) { return sync_slowly(SYS_fsync, fd); }

int fdatasync(int fd) { return sync_slowly(SYS_fdatasync, fd); }

int unlink(const char *path) {
    int (*real)(const char *) = dlsym(RTLD_NEXT, "unlink");
    const char *seconds = getenv("DISK_UNLINK_SECONDS");
    if (seconds && strstr(path, "/snapshot.")) sleep(atoi(seconds));
    return real(path);
}

int statvfs(const char *path, struct statvfs *out) {
    int (*real)(const char *, struct statvfs *) = dlsym(RTLD_NEXT, "statvfs");
    int result = real(path, out);
    if (result == 0 && access(getenv("DISK_FULL"), F_OK) == 0) out->f_bavail = out->f_bfree = (1 << 20) / out->f_frsize;
    return result;
}
