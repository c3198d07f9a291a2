/* Measures the delays that node_health.c compares. An operation in progress counts with its age, so
 * a disk that hangs is detected like one that is slow. */
#ifndef QUIPU_CONSENSUS_HEALTH_DELAY_PROBE_H
#define QUIPU_CONSENSUS_HEALTH_DELAY_PROBE_H

#include "consensus/health/node_health.h"

/* Returns the state, which the caller releases with free() after the disk has stopped. */
struct delay_probe *delay_probe_new(struct node *n);

/* Returns the monotonic time at which delay_probe_timer() should run, or UINT64_MAX. */
uint64_t delay_probe_deadline_ms(const struct delay_probe *p);

/* Records that a timer which was due at due_ms runs at now_ms. */
void delay_probe_timer(struct delay_probe *p, uint64_t due_ms, uint64_t now_ms);

/* Stores the delay of each cause since the last call, and starts the probes that are due. */
void delay_probe_sample(struct delay_probe *p, uint32_t delay_us[HEALTH_OK]);

/* Makes the journal write an empty batch, unless it has written in the last 300 ms. */
void delay_probe_refresh_write(struct delay_probe *p);

/* Returns true if writes wait for the helper thread, or a job or flush is implausibly long. Other
 * long jobs, such as a large checkpoint, are no fault. */
bool delay_probe_background_matters(const struct delay_probe *p);

#endif
