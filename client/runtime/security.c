/* Stores the security events that the user must not miss: changed identities and alarms.
 *
 * Only the holder detects them, and only once. It may have no listener, may not be the process
 * that the user is watching, or may crash. Each event is therefore written in the transaction that
 * detects it. Every listening process delivers the events that no listener had received when it
 * opened the device, and all later ones.
 *
 * The events are numbered from 1. DB_VALUE_SECURITY holds two counters (u64) and a ring of events,
 * each of which is: account u64, length-prefixed name, message. */
#include "base/minmax.h"
#include "client/runtime/runtime_impl.h"

#include <string.h>

#define RING_SIZE 1024

enum { ID_LAST, ID_REPORTED, ID_RING };

struct security {
	uint64_t delivered; /* number of the last event that this process delivered */
	bool due;	    /* there may be newer ones */
};

static uint64_t get_counter(struct quipu *q, uint64_t id)
{
	struct buf b = BUF_INIT;
	int rv = db_value_get(q->db, DB_VALUE_SECURITY, id, &b);
	uint64_t value = rv == 0 && b.len == 8 ? get_u64(b.data) : 0;

	buf_release(&b);
	return value;
}

static void put_counter(struct quipu *q, uint64_t id, uint64_t value)
{
	uint8_t bytes[8];

	put_u64(bytes, value);
	db_value_put(q->db, DB_VALUE_SECURITY, id, bytes, sizeof bytes);
}

void security_open(struct quipu *q)
{
	q->runtime->security = runtime_alloc(q, sizeof(struct security));
	q->runtime->security->delivered = get_counter(q, ID_REPORTED);
	q->runtime->security->due = true;
}

void security_invalidate(struct quipu *q)
{
	q->runtime->security->due = true;
}

/* Returns true if the same kind of event about the account has yet to reach a listener. */
static bool is_waiting(struct quipu *q, uint64_t last, const struct buf *account_and_name)
{
	uint64_t seen = max_u64(get_counter(q, ID_REPORTED), q->runtime->security->delivered);
	struct buf b = BUF_INIT;
	bool found = false;

	for (uint64_t n = last; !found && n > seen && last - n < RING_SIZE; n--) {
		buf_clear(&b);
		found = db_value_get(q->db, DB_VALUE_SECURITY, ID_RING + n % RING_SIZE, &b) == 0 &&
			b.len >= account_and_name->len &&
			memcmp(b.data, account_and_name->data, account_and_name->len) == 0;
	}
	buf_release(&b);
	return found;
}

void security_store(struct quipu *q, uint64_t account, const struct quipu_error *error)
{
	struct buf b = BUF_INIT;
	uint64_t number;

	db_write(q->db);
	/* The other two numbers are higher only if the first counter is corrupt. */
	number = 1 + max_u64(get_counter(q, ID_LAST),
			     max_u64(get_counter(q, ID_REPORTED), q->runtime->security->delivered));
	buf_u64(&b, account);
	buf_lv(&b, error->name, strlen(error->name));
	/* Otherwise one account could fill the ring with repetitions. */
	if (!is_waiting(q, number - 1, &b)) {
		buf_puts(&b, error->message);
		db_value_put(q->db, DB_VALUE_SECURITY, ID_RING + number % RING_SIZE, b.data, b.len);
		put_counter(q, ID_LAST, number);
	}
	buf_release(&b);
	q->runtime->security->due = true;
	runtime_wake(q);
}

static void deliver(struct quipu *q, uint64_t number)
{
	struct quipu_error error = { .code = QUIPU_ERR_VERIFY };
	struct quipu_event event = { .type = QUIPU_EVENT_SECURITY, .error = &error };
	struct buf b = BUF_INIT;
	const uint8_t *name;
	struct cursor c;
	size_t n;

	db_value_get(q->db, DB_VALUE_SECURITY, ID_RING + number % RING_SIZE, &b);
	c = cursor_of(b.data, b.len);
	event.id = cursor_u64(&c);
	name = cursor_lv(&c, sizeof error.name - 1, &n);
	if (!c.bad && cursor_left(&c) < sizeof error.message) {
		memcpy(error.name, name, n);
		memcpy(error.message, c.p, cursor_left(&c));
		runtime_deliver(q, &event);
	}
	buf_release(&b);
}

void security_deliver(struct quipu *q)
{
	struct security *s = q->runtime->security;
	uint64_t last;

	if (!s->due || !runtime_has_listener(q))
		return;
	s->due = false;
	last = get_counter(q, ID_LAST);
	if (last <= s->delivered)
		return;
	if (last - s->delivered > RING_SIZE)
		s->delivered = last - RING_SIZE;
	while (s->delivered < last && !db_error(q->db))
		deliver(q, ++s->delivered);
	if (get_counter(q, ID_REPORTED) < last && db_write(q->db))
		put_counter(q, ID_REPORTED, max_u64(last, get_counter(q, ID_REPORTED)));
}
