/* Process metrics, declared in metric.tbl and exported in OpenMetrics or Prometheus text format.
 *
 * Each thread updates a private copy of the metrics, so an update takes no lock and causes no
 * contention between event loops. Readers add up the copies. Only series with variable labels are
 * shared, and updated atomically. Any thread may use these functions. */
#ifndef QUIPU_BASE_SERVER_METRIC_H
#define QUIPU_BASE_SERVER_METRIC_H

#include "base/buf.h"
#include "base/server/hist.h"

#include <stdio.h>

enum metric {
#define X(kind, id, name, help, label) id,
#include "base/server/metric.tbl"
#undef X
	METRIC_END
};

#define METRIC_SERIES_MAX 512 /* series per metric; further ones are merged under "other" */
#define METRIC_LABEL_LEN 48   /* size of a label value, including the terminating NUL */

/* Increases a counter or gauge by `n`. */
void metric_add(enum metric m, uint64_t n);

/* Decreases a gauge by `n`. */
void metric_sub(enum metric m, uint64_t n);

/* Sets the calling thread's share of a gauge, such as the connection count of its event loop. A
 * gauge that is not additive, such as free disk space, must always be set by the same thread. */
void metric_set(enum metric m, uint64_t value);

/* Returns the series of a metric with variable labels, and creates it with the value 0 if it is
 * new. `values` has one string per label. They are copied, truncated if necessary, and must not
 * come from clients. The lookup takes linear time, so a frequent caller keeps the series, which is
 * never freed. */
struct metric_series *metric_series(enum metric m, const char *const *values);

/* Increases a counter or gauge by `n`, or records a duration in a histogram. */
void metric_series_add(struct metric_series *s, uint64_t n);
void metric_series_observe_us(struct metric_series *s, uint64_t us);

/* Increases the series of a counter with one variable label by `n`. */
void metric_add_label(enum metric m, const char *label, uint64_t n);

/* Records a duration, in microseconds, in a histogram without labels. */
void metric_observe_us(enum metric m, uint64_t us);

/* Returns a counter or gauge, summed over all threads and labels. */
uint64_t metric_get(enum metric m);

/* Stores a histogram without labels, merged over all threads, in `out`. */
void metric_hist(enum metric m, struct hist *out);

/* Appends all metrics to `out`, in OpenMetrics 1.0.0 format if `openmetrics` is true and in
 * Prometheus text format 0.0.4 otherwise. */
void metric_render(struct buf *out, bool openmetrics);

/* Writes the reference page docs/reference/metrics.md to `f`. */
void metric_doc(FILE *f);

/* Resets all metrics to zero, for tests. No other thread may use metrics during the call. */
void metric_reset(void);

#endif
