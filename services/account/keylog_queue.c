/* Stores the queue of labels for the key transparency log (keylog_queue.h). */
#include "services/account/keylog_queue.h"
#include "services/events.h"

#include <string.h>

#define COUNTERS_KEY "counters"

struct counters {
	uint64_t length, serial;
} PACKED;

static struct counters *write_counters(struct fsm *m)
{
	return row_put(m->store, T_KEYLOG_QUEUE, COUNTERS_KEY, sizeof COUNTERS_KEY - 1,
		       sizeof(struct counters));
}

static const uint8_t *find_row(struct fsm *m, const char *key)
{
	return row_get(m->store, T_KEYLOG_QUEUE, key, (unsigned)strlen(key), NULL);
}

bool keylog_is_queued(struct fsm *m, const char *label)
{
	return find_row(m, label) != NULL;
}

uint64_t keylog_queue_length(struct fsm *m)
{
	const struct counters *counters = (const void *)find_row(m, COUNTERS_KEY);

	return counters ? counters->length : 0;
}

void keylog_enqueue(struct fsm *m, struct keylog_label label)
{
	char text[KEYLOG_LABEL_SIZE];
	bool queued = keylog_is_queued(m, keylog_label_text(&label, text));
	struct counters *counters = write_counters(m);
	uint64_t serial = ++counters->serial;

	counters->length += !queued;
	put_u64(row_put(m->store, T_KEYLOG_QUEUE, text, (unsigned)strlen(text), 8), serial);
	m->events |= EVENT_KEYLOG_QUEUED;
}

void keylog_dequeue(struct fsm *m, const char *label, uint64_t serial)
{
	const uint8_t *row = strcmp(label, COUNTERS_KEY) ? find_row(m, label) : NULL;

	if (!row || get_u64(row) != serial)
		return;
	row_del(m->store, T_KEYLOG_QUEUE, label, (unsigned)strlen(label));
	write_counters(m)->length--;
}
