/* Replaces the system's randomness in a simulated run; see replay.rs. */

#include <stdint.h>
#include <stdlib.h>
#include <sys/types.h>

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
