/* Storage of metrics, their aggregation, and the text exposition formats.
 *
 * A metric with variable labels is a list of series, which all threads share and update atomically.
 * Any other metric has a slot in a private array of each thread. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/server/metric.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define LABELS_MAX 256 /* size of the text of a series' labels, such as a="x",b="y" */

enum kind { COUNTER, GAUGE, DURATION, HISTOGRAM };

static const char *const kind_names[] = { "counter", "gauge", "gauge", "histogram" };

/* The buckets of histograms with labels. They are few, because each series repeats them. */
static const struct {
	uint64_t us;
	const char *le;
} bounds[] = {
	{ 1000, "0.001" },  { 5000, "0.005" },	{ 25000, "0.025" }, { 100000, "0.1" },
	{ 250000, "0.25" }, { 1000000, "1.0" }, { 5000000, "5.0" }, { UINT64_MAX, "+Inf" },
};

#define N_BOUNDS (sizeof bounds / sizeof bounds[0])

static const struct {
	enum kind kind;
	const char *name, *help, *label;
} rows[] = {
#define X(kind, id, name, help, label) { kind, name, help, label },
#include "base/server/metric.tbl"
#undef X
};

/* Numbers the histograms consecutively, so that other metrics need no storage for one. */
enum {
#define X_COUNTER(id)
#define X_GAUGE(id)
#define X_DURATION(id)
#define X_HISTOGRAM(id) H_##id,
#define X(kind, id, name, help, label) X_##kind(id)
#include "base/server/metric.tbl"
#undef X
	HISTS
};

struct metric_series {
	struct metric_series *next;
	uint64_t value; /* of a histogram: the sum, in microseconds */
	uint64_t buckets[N_BOUNDS];
	char labels[LABELS_MAX];
};

/* One thread's copy of the metrics. Only that thread writes it. The copy is never freed, because
 * counters must not decrease when a thread exits. */
struct thread_metrics {
	struct thread_metrics *next;
	uint64_t values[METRIC_END];
	struct hist hists[HISTS];
};

static struct metric_series *all_series[METRIC_END]; /* lists that only grow */
static struct thread_metrics *all_threads;
static thread_local struct thread_metrics *this_thread;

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
#include "base/server/metric.tbl"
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

/* ---- Series ---- */

static bool has_series(enum metric m)
{
	return *rows[m].label && !strchr(rows[m].label, '=');
}

static struct metric_series *load_series(struct metric_series *const *link)
{
	return __atomic_load_n(link, __ATOMIC_ACQUIRE);
}

/* Pairs the label names of `m` with `values`, or with "other" if `values` is NULL. Bytes that would
 * need an escape or may be invalid UTF-8 are replaced. */
static void format_labels(char out[LABELS_MAX], enum metric m, const char *const *values)
{
	char *p = out;

	for (const char *name = rows[m].label; *name;) {
		const char *value = values ? *values++ : "other";
		size_t name_len = strcspn(name, ","), len = strnlen(value, METRIC_LABEL_LEN - 1);

		AN((size_t)(p - out) + name_len + len + sizeof "=\"\"," <= LABELS_MAX);
		memcpy(p, name, name_len);
		p += name_len;
		name += name_len;
		*p++ = '=';
		*p++ = '"';
		for (; len--; value++)
			*p++ = *value < ' ' || *value > '~' || strchr("\"\\", *value) ? '?' :
											*value;
		*p++ = '"';
		if (*name)
			*p++ = *name++;
	}
	*p = 0;
}

/* Finds or appends a series. Returns NULL if it is not among the first `limit` ones. */
static struct metric_series *find_series(enum metric m, const char *const *values, unsigned limit)
{
	struct metric_series **link = &all_series[m], *s, *created;
	char labels[LABELS_MAX];

	format_labels(labels, m, values);
	for (; limit--; link = &s->next) {
		s = load_series(link);
		if (!s) {
			created = xcalloc(1, sizeof *created);
			memcpy(created->labels, labels, strlen(labels));
			if (__atomic_compare_exchange_n(link, &s, created, false, __ATOMIC_ACQ_REL,
							__ATOMIC_ACQUIRE))
				return created;
			free(created); /* Another thread has appended `s` first. */
		}
		if (strcmp(s->labels, labels) == 0)
			return s;
	}
	return NULL;
}

struct metric_series *metric_series(enum metric m, const char *const *values)
{
	struct metric_series *s;

	AN(has_series(m));
	s = find_series(m, values, METRIC_SERIES_MAX - 1);
	return s ? s : find_series(m, NULL, METRIC_SERIES_MAX);
}

void metric_series_add(struct metric_series *s, uint64_t n)
{
	__atomic_fetch_add(&s->value, n, __ATOMIC_RELAXED);
}

void metric_series_observe_us(struct metric_series *s, uint64_t us)
{
	unsigned b = 0;

	while (us > bounds[b].us)
		b++;
	__atomic_fetch_add(&s->buckets[b], 1, __ATOMIC_RELAXED);
	metric_series_add(s, us);
}

void metric_add_label(enum metric m, const char *label, uint64_t n)
{
	AZ(strchr(rows[m].label, ','));
	metric_series_add(metric_series(m, &label), n);
}

void metric_reset(void)
{
	for (struct thread_metrics *t = first_thread(); t; t = t->next) {
		memset(t->values, 0, sizeof t->values);
		memset(t->hists, 0, sizeof t->hists);
	}
	for (unsigned m = 0; m < METRIC_END; m++)
		for (struct metric_series *s = all_series[m]; s; s = s->next) {
			s->value = 0;
			memset(s->buckets, 0, sizeof s->buckets);
		}
}

/* ---- Aggregation ---- */

uint64_t metric_get(enum metric m)
{
	uint64_t sum = 0;

	for (const struct thread_metrics *t = first_thread(); t; t = t->next)
		sum += __atomic_load_n(&t->values[m], __ATOMIC_RELAXED);
	for (struct metric_series *s = load_series(&all_series[m]); s; s = load_series(&s->next))
		sum += __atomic_load_n(&s->value, __ATOMIC_RELAXED);
	return sum;
}

void metric_hist(enum metric m, struct hist *out)
{
	hist_clear(out);
	for (const struct thread_metrics *t = first_thread(); t; t = t->next)
		hist_merge(out, &t->hists[hist_index(m)]);
}

/* ---- Text formats ---- */

static const char *prefix_of(enum metric m)
{
	return strncmp(rows[m].name, "process_", 8) == 0 ? "" : "quipu_";
}

static const char *suffix_of(enum metric m)
{
	return rows[m].kind == COUNTER ? "_total" : "";
}

static void put_sample(struct buf *out, enum metric m, const char *labels, uint64_t value)
{
	buf_printf(out, "%s%s%s", prefix_of(m), rows[m].name, suffix_of(m));
	if (*labels)
		buf_printf(out, "{%s}", labels);
	if (rows[m].kind == DURATION ||
	    (rows[m].kind == COUNTER && strstr(rows[m].name, "_seconds")))
		buf_printf(out, " %.6f\n", (double)value / 1e6);
	else
		buf_printf(out, " %" PRIu64 "\n", value);
}

static void put_series(struct buf *out, enum metric m, const struct metric_series *s)
{
	uint64_t value = __atomic_load_n(&s->value, __ATOMIC_RELAXED), count = 0;
	const char *name = rows[m].name;

	if (rows[m].kind != HISTOGRAM) {
		put_sample(out, m, s->labels, value);
		return;
	}
	for (unsigned b = 0; b < N_BOUNDS; b++) {
		count += __atomic_load_n(&s->buckets[b], __ATOMIC_RELAXED);
		buf_printf(out, "quipu_%s_bucket{%s,le=\"%s\"} %" PRIu64 "\n", name, s->labels,
			   bounds[b].le, count);
	}
	buf_printf(out, "quipu_%s_sum{%s} %.6f\nquipu_%s_count{%s} %" PRIu64 "\n", name, s->labels,
		   (double)value / 1e6, name, s->labels, count);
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

static bool starts_family(enum metric m)
{
	return m == 0 || strcmp(rows[m].name, rows[m - 1].name) != 0;
}

void metric_render(struct buf *out, bool openmetrics)
{
	for (enum metric m = 0; m < METRIC_END; m++) {
		const char *name = rows[m].name;
		/* OpenMetrics omits the _total suffix from the family name. */
		const char *suffix = openmetrics ? "" : suffix_of(m);

		if (starts_family(m))
			buf_printf(out, "# HELP %s%s%s %s.\n# TYPE %s%s%s %s\n", prefix_of(m), name,
				   suffix, rows[m].help, prefix_of(m), name, suffix,
				   kind_names[rows[m].kind]);
		if (has_series(m))
			for (const struct metric_series *s = load_series(&all_series[m]); s;
			     s = load_series(&s->next))
				put_series(out, m, s);
		else if (rows[m].kind == HISTOGRAM)
			put_hist(out, name, m);
		else
			put_sample(out, m, rows[m].label, metric_get(m));
	}
	if (openmetrics)
		buf_puts(out, "# EOF\n");
}

void metric_doc(FILE *f)
{
	fprintf(f, "# Metrics\n\nGenerated from base/server/metric.tbl by `make docs`; do "
		   "not edit. Every process serves these at /metrics.\n\n"
		   "| metric | kind | labels | meaning |\n|---|---|---|---|\n");
	for (enum metric m = 0; m < METRIC_END; m++)
		fprintf(f, "| %s%s%s | %s | %s | %s |\n", prefix_of(m), rows[m].name, suffix_of(m),
			kind_names[rows[m].kind], rows[m].label, rows[m].help);
}
