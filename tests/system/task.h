/* Tasks let a workload wait in the middle of a function, so that it reads like the script of a
 * user. They are coroutines that the simulator's event queue resumes, one at a time. */
#ifndef QUIPU_TESTS_SYSTEM_TASK_H
#define QUIPU_TESTS_SYSTEM_TASK_H

#include "tests/lib/sim.h"

#define MS 1000ull
#define SECONDS (1000 * MS)
#define MINUTES (60 * SECONDS)
#define DAYS (1440 * MINUTES)

/* Runs fn(arg) as a new task, from a later event. */
void task_start(struct sim *sim, void (*fn)(void *arg), void *arg);

/* Only a task may call the following functions. */

void task_sleep(uint64_t us);
/* Polls ready(arg) until it is true, and returns false if that takes more than timeout_us. */
bool task_until(bool (*ready)(void *arg), void *arg, uint64_t timeout_us);

#endif
