/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the programs of the simulator with the seeds that the environment selects, and
 * prints their speed. */
#include "simenv.h"

#include <time.h>

/* With sanitizers, a fifth of the seeds takes the same time. contrib/check --system
 * runs the others with a release build. */
#ifdef NM_SANITIZED
#define SANITIZER_FACTOR 5
#else
#define SANITIZER_FACTOR 1
#endif

static uint64_t number_from_environment(const char *name, uint64_t dflt)
{
    const char *text = getenv(name);
    uint64_t v = dflt;

    return text && nm_parse_u64(text, &v) == 0 ? v : dflt;
}

bool sim_verbose(void)
{
    return getenv("SIM_VERBOSE") != NULL;
}

void sim_seeds(const char *what, uint64_t usual, void (*run)(uint64_t seed, void *arg),
               void *arg)
{
    uint64_t only = number_from_environment("SIM_SEED", 0),
             from = only ? only : number_from_environment("SIM_FROM", 1);
    uint64_t scaled = (usual + SANITIZER_FACTOR - 1) / SANITIZER_FACTOR;
    uint64_t n = only ? 1 : number_from_environment("SIM_SEEDS", scaled);
    uint64_t parts = only ? 1 : number_from_environment("SIM_PARTS", 1);
    uint64_t part = number_from_environment("SIM_PART", 0), count = 0;
    clock_t began = clock();
    double took;

    printf("%s: seeds %llu..%llu\n", what, (unsigned long long)from,
           (unsigned long long)(from + n - 1));
    fflush(stdout);
    for (uint64_t seed = from; seed < from + n; seed++) {
        if (parts > 1 && seed % parts != part)
            continue;
        run(seed, arg);
        count++;
    }
    took = (double)(clock() - began) / CLOCKS_PER_SEC;
    printf(
        "ok: %llu seeds without a violation, %.1f seeds per second of processor time\n",
        (unsigned long long)count, (double)count / NM_MAX(took, 0.001));
}
