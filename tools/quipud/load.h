/* Reports a worker's traffic to the nodes, where `quipuctl top` reads it. */
#ifndef QUIPU_TOOLS_QUIPUD_LOAD_H
#define QUIPU_TOOLS_QUIPUD_LOAD_H

#include "base/server/hist.h"
#include "consensus/cluster/workers.h"

/* The metrics at the time of the last report. Initialize it with zeros. */
struct load_sample {
	uint64_t at_ms, acks, sends, deliveries;
	struct hist ack_us;
	char keys[WORKER_DESCRIPTION_MAX]; /* set by the caller, and sent with every report */
};

/* Sends a report if one is due, about once per second. now_ms is monotonic. */
void load_report(struct load_sample *last, struct node *worker, uint64_t now_ms);

#endif
