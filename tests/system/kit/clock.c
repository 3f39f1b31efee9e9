// A wrong time of day, for LD_PRELOAD. While $CLOCK_FAULT is a symbolic link to a number, that clock is so many seconds ahead. The
// other clocks stay.
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, clock, now);
    const char *link = clock == CLOCK_REALTIME ? getenv("CLOCK_FAULT") : NULL;
    char seconds[32] = "";
    if (result == 0 && link && readlink(link, seconds, sizeof seconds - 1) > 0) now->tv_sec += atol(seconds);
    return result;
}
