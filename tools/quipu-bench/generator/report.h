/* The results and the progress of a benchmark. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_REPORT_H
#define QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_REPORT_H

#include "base/server/hist.h"
#include "tools/quipu-bench/generator/options.h"

#include <jansson.h>

struct report {
	json_t *root;
	const struct options *o;
	bool failed;
};

/* Starts a report, to which the following functions add named fields. */
void report_init(struct report *r, const struct options *o, const char *benchmark);
void report_u64(struct report *r, const char *name, uint64_t value);
void report_real(struct report *r, const char *name, double value);
void report_text(struct report *r, const char *name, const char *value);

/* Adds the fields NAME_p50_us, NAME_p90_us, NAME_p99_us, NAME_p999_us and NAME_max_us. */
void report_hist(struct report *r, const char *name, const struct hist *h);

/* Marks the run as failed. Only the first 20 messages are kept. */
void report_fail(struct report *r, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

/* Prints and frees the report. Returns the exit status: 1 if the run failed, otherwise 0. */
int report_end(struct report *r);

/* Prints a line on stderr, unless --quiet was given. */
void log_progress(const struct options *o, const char *fmt, ...)
	__attribute__((format(printf, 2, 3)));

/* Returns the time since a value of bench_now_us(), and the CPU time of this process. */
double seconds_since(uint64_t begin_us);
uint64_t own_cpu_us(void);

struct stall_detector {
	uint64_t last, progress_us;
};
/* Returns false once `counter` has not changed for --stall seconds. `stall` starts zeroed. */
bool is_progressing(const struct options *o, struct stall_detector *stall, uint64_t counter);

#endif
