/* The process_* metrics that Prometheus client libraries export. */
#ifndef QUIPU_BASE_SERVER_PROCESS_METRICS_H
#define QUIPU_BASE_SERVER_PROCESS_METRICS_H

#include <stdint.h>

/* Updates the metrics of the calling process, which started at the Unix time start_s. Without
 * /proc, the memory and descriptor counts are 0. Always call it from the same thread. */
void process_metrics_update(uint64_t start_s);

/* Returns the CPU time that the calling thread has used. */
uint64_t process_thread_cpu_us(void);

#endif
