// Faults of a disk, for LD_PRELOAD. Each lasts while the file exists that its environment variable names.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <sys/statvfs.h>
#include <unistd.h>

static int is_active(const char *variable) {
    const char *path = getenv(variable);
    return path && access(path, F_OK) == 0;
}

// Syncs nothing: the tests kill only processes, and a busy disk would add stalls of its own.
static int sync_unless_hung(void) {
    while (is_active("DISK_HUNG")) usleep(20000);
    return 0;
}

int fsync(int fd) { return sync_unless_hung(); }

int fdatasync(int fd) { return sync_unless_hung(); }

// Reports 1 MiB of free space on a full disk.
int statvfs(const char *path, struct statvfs *out) {
    int (*real)(const char *, struct statvfs *) = dlsym(RTLD_NEXT, "statvfs");
    int result = real(path, out);
    if (result == 0 && is_active("DISK_FULL")) out->f_bavail = out->f_bfree = (1 << 20) / out->f_frsize;
    return result;
}
