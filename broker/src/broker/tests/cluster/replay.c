/* Replaces the system's randomness and wall clock in a simulated run; see replay.rs. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/types.h>
#include <time.h>

/* Every call returns the same bytes, so the order in which threads call it does not matter. */
ssize_t getrandom(void *buffer, size_t length, unsigned int flags) {
    const char *seed = getenv("TOWPATH_SIMULATED_SEED");
    uint64_t state = seed ? strtoull(seed, NULL, 10) : 0;
    (void)flags;
    for (size_t at = 0; at < length; at++) {
        state = state * 6364136223846793005u + 1442695040888963407u;
        ((unsigned char *)buffer)[at] = state >> 56;
    }
    return length;
}

/* The wall clock begins on 2027-01-01, and each call advances it by a microsecond. */
int clock_gettime(clockid_t clock, struct timespec *time) {
    static atomic_long calls;
    static int (*_Atomic system_clock)(clockid_t, struct timespec *);
    if (clock == CLOCK_REALTIME) {
        long microseconds = calls++;
        time->tv_sec = 1798761600 + microseconds / 1000000;
        time->tv_nsec = microseconds % 1000000 * 1000;
        return 0;
    }
    if (!system_clock) {
        system_clock = dlsym(RTLD_NEXT, "clock_gettime");
    }
    return system_clock(clock, time);
}
