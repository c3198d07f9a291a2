/* Per-thread storage of metrics, their aggregation, and the text exposition formats. */
#include "base/metric.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <inttypes.h>
#include <string.h>

enum kind { COUNTER, GAUGE, HISTOGRAM };

static const struct {
	enum kind kind;
	const char *name, *help, *label;
} rows[] = {
#define X(kind, id, name, help, label) { kind, name, help, label },
#include "base/metric.tbl"
#undef X
};

/* Numbers the histograms consecutively, so that other metrics need no storage for one. */
enum {
#define X_COUNTER(id)
#define X_GAUGE(id)
#define X_HISTOGRAM(id) H_##id,
#define X(kind, id, name, help, label) X_##kind(id)
#include "base/metric.tbl"
#undef X
	HISTS
};

struct label_set {
	unsigned n;
	char text[METRIC_LABELS_MAX][METRIC_LABEL_LEN];
	uint64_t value[METRIC_LABELS_MAX];
};

/* One thread's copy of the metrics. Only that thread writes it. The copy is never freed, because
 * counters must not decrease when a thread exits. */
struct thread_metrics {
	struct thread_metrics *next;
	uint64_t values[METRIC_END];
	struct hist hists[HISTS];
	struct label_set labels[METRIC_END];
};

static struct thread_metrics *all_threads;
static _Thread_local struct thread_metrics *this_thread;

static struct thread_metrics *first_thread(void)
{
	return __atomic_load_n(&all_threads, __ATOMIC_ACQUIRE);
}

static struct thread_metrics *register_thread(void)
{
	struct thread_metrics *t = xcalloc(1, sizeof *t);

	while (!__atomic_compare_exchange_n(&all_threads, &t->next, t, true, __ATOMIC_RELEASE,
					    __ATOMIC_RELAXED))
		;
	this_thread = t;
	return t;
}

static struct thread_metrics *local_metrics(void)
{
	return this_thread ? this_thread : register_thread();
}

static unsigned hist_index(enum metric m)
{
	switch (m) {
#undef X_HISTOGRAM
#define X_HISTOGRAM(id) \
	case id:        \
		return H_##id;
#define X(kind, id, name, help, label) X_##kind(id)
#include "base/metric.tbl"
#undef X
	default:
		WRONG("metric is not a histogram");
	}
}

/* ---- Updates ---- */

void metric_set(enum metric m, uint64_t value)
{
	__atomic_store_n(&local_metrics()->values[m], value, __ATOMIC_RELAXED);
}

void metric_add(enum metric m, uint64_t n)
{
	metric_set(m, local_metrics()->values[m] + n);
}

void metric_sub(enum metric m, uint64_t n)
{
	metric_set(m, local_metrics()->values[m] - n);
}

void metric_observe_us(enum metric m, uint64_t us)
{
	hist_add(&local_metrics()->hists[hist_index(m)], us);
}

/* Returns the index of `label`, or s->n if the set does not contain it. */
static unsigned find_label(const struct label_set *s, const char *label)
{
	unsigned i;

	for (i = 0; i < s->n && strncmp(s->text[i], label, METRIC_LABEL_LEN - 1) != 0; i++)
		;
	return i;
}

static void add_to_label(struct label_set *s, const char *label, uint64_t n)
{
	unsigned i = find_label(s, label);

	if (i == s->n && s->n >= METRIC_LABELS_MAX - 1) {
		label = "other"; /* The last entry is reserved for the overflow. */
		i = find_label(s, label);
	}
	if (i == s->n) {
		memcpy(s->text[i], label, strnlen(label, METRIC_LABEL_LEN - 1));
		__atomic_store_n(&s->n, i + 1, __ATOMIC_RELEASE);
	}
	__atomic_store_n(&s->value[i], s->value[i] + n, __ATOMIC_RELAXED);
}

void metric_add_label(enum metric m, const char *label, uint64_t n)
{
	AN(*rows[m].label);
	add_to_label(&local_metrics()->labels[m], label, n);
	metric_add(m, n);
}

void metric_reset(void)
{
	for (struct thread_metrics *t = first_thread(); t; t = t->next) {
		memset(t->values, 0, sizeof t->values);
		memset(t->hists, 0, sizeof t->hists);
		memset(t->labels, 0, sizeof t->labels);
	}
}

/* ---- Aggregation ---- */

uint64_t metric_get(enum metric m)
{
	uint64_t sum = 0;

	for (const struct thread_metrics *t = first_thread(); t; t = t->next)
		sum += __atomic_load_n(&t->values[m], __ATOMIC_RELAXED);
	return sum;
}

void metric_hist(enum metric m, struct hist *out)
{
	hist_clear(out);
	for (const struct thread_metrics *t = first_thread(); t; t = t->next)
		hist_merge(out, &t->hists[hist_index(m)]);
}

static void merge_labels(enum metric m, struct label_set *out)
{
	memset(out, 0, sizeof *out);
	for (const struct thread_metrics *t = first_thread(); t; t = t->next) {
		const struct label_set *s = &t->labels[m];
		unsigned i, count = __atomic_load_n(&s->n, __ATOMIC_ACQUIRE);

		for (i = 0; i < count; i++)
			add_to_label(out, s->text[i],
				     __atomic_load_n(&s->value[i], __ATOMIC_RELAXED));
	}
}

/* ---- Text formats ---- */

/* Appends a label value. Both formats use the same escapes. */
static void put_label(struct buf *out, const char *s)
{
	for (; *s; s++) {
		if (*s == '\\' || *s == '"')
			buf_u8(out, '\\');
		if (*s == '\n')
			buf_puts(out, "\\n");
		else
			buf_u8(out, (uint8_t)*s);
	}
}

/* Appends a histogram with buckets at the powers of two from 64 us to 17 s. These coincide with
 * bucket boundaries of struct hist, so the counts are exact. Durations are truncated to
 * microseconds, so "below 2^b" corresponds to `le`. */
static void put_hist(struct buf *out, const char *name, enum metric m)
{
	struct hist h;
	unsigned b;

	metric_hist(m, &h);
	/* Another thread may be in the middle of an update. Deriving the count from the buckets
	 * keeps the two consistent. */
	h.count = hist_below_pow2(&h, 64);
	for (b = 6; b <= 24; b++)
		buf_printf(out, "quipu_%s_bucket{le=\"%.6f\"} %" PRIu64 "\n", name,
			   (double)(1u << b) / 1e6, hist_below_pow2(&h, b));
	buf_printf(out, "quipu_%s_bucket{le=\"+Inf\"} %" PRIu64 "\n", name, h.count);
	buf_printf(out, "quipu_%s_sum %.6f\nquipu_%s_count %" PRIu64 "\n", name,
		   (double)h.sum / 1e6, name, h.count);
}

void metric_render(struct buf *out, bool openmetrics)
{
	static const char *const kinds[] = { "counter", "gauge", "histogram" };
	unsigned m, i;

	for (m = 0; m < METRIC_END; m++) {
		const char *name = rows[m].name;
		/* OpenMetrics omits the _total suffix from the family name. */
		const char *total = rows[m].kind == COUNTER ? "_total" : "";
		const char *family = openmetrics ? "" : total;

		buf_printf(out, "# HELP quipu_%s%s %s.\n", name, family, rows[m].help);
		buf_printf(out, "# TYPE quipu_%s%s %s\n", name, family, kinds[rows[m].kind]);
		if (rows[m].kind == HISTOGRAM) {
			put_hist(out, name, (enum metric)m);
		} else if (*rows[m].label) {
			struct label_set set;

			merge_labels((enum metric)m, &set);
			for (i = 0; i < set.n; i++) {
				buf_printf(out, "quipu_%s%s{%s=\"", name, total, rows[m].label);
				put_label(out, set.text[i]);
				buf_printf(out, "\"} %" PRIu64 "\n", set.value[i]);
			}
		} else {
			buf_printf(out, "quipu_%s%s %" PRIu64 "\n", name, total,
				   metric_get((enum metric)m));
		}
	}
	if (openmetrics)
		buf_puts(out, "# EOF\n");
}

void metric_doc(FILE *f)
{
	static const char *const kinds[] = { "counter", "gauge", "histogram" };
	unsigned m;

	fprintf(f, "# Metrics\n\nGenerated from base/metric.tbl by `make docs`; do "
		   "not edit. The gateway serves these at /metrics.\n\n"
		   "| metric | kind | label | meaning |\n|---|---|---|---|\n");
	for (m = 0; m < METRIC_END; m++)
		fprintf(f, "| quipu_%s%s | %s | %s | %s |\n", rows[m].name,
			rows[m].kind == COUNTER ? "_total" : "", kinds[rows[m].kind], rows[m].label,
			rows[m].help);
}
