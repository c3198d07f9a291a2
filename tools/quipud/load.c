/* Computes a worker's load, which `quipuctl top` shows, from the change in its metrics. */
#include "base/server/metric.h"
#include "tools/quipud/load.h"

#include <string.h>

#define REPORT_INTERVAL_MS 1000

static uint32_t rate_since(uint64_t *last, enum metric m, uint64_t elapsed_ms)
{
	uint64_t increase = metric_get(m) - *last;

	*last += increase;
	return (uint32_t)((increase * 1000 + elapsed_ms / 2) / elapsed_ms);
}

static uint32_t p99_since(struct hist *last, enum metric m)
{
	struct hist recent = { .max = UINT32_MAX }, now;

	metric_hist(m, &now);
	for (unsigned i = 0; i < HIST_BUCKETS; i++)
		recent.buckets[i] = now.buckets[i] - last->buckets[i];
	recent.count = now.count - last->count;
	*last = now;
	return (uint32_t)hist_percentile(&recent, 0.99);
}

void load_report(struct load_sample *last, struct node *worker, uint64_t now_ms)
{
	uint64_t elapsed_ms = now_ms - last->at_ms;
	struct worker_load load;

	if (elapsed_ms < REPORT_INTERVAL_MS)
		return;
	last->at_ms = now_ms;
	load.acks_s = rate_since(&last->acks, M_ACKS, elapsed_ms);
	load.sends_s = rate_since(&last->sends, M_SENDS, elapsed_ms);
	load.deliveries_s = rate_since(&last->deliveries, M_DELIVERIES, elapsed_ms);
	load.ack_p99_us = p99_since(&last->ack_us, M_ACK_SECONDS);
	load.connections = (uint32_t)metric_get(M_CONNECTIONS);
	memcpy(load.keys, last->keys, sizeof load.keys);
	worker_report_load(worker, &load);
}
