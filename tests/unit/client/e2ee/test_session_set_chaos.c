/* Randomized test of encrypted sessions. Three devices exchange messages over a network that loses,
 * duplicates and reorders them, while they start new sessions and delete old prekeys at random.
 * Every message that arrives must decrypt exactly once, to the original text.
 *
 *   E2EE_SEED=17 E2EE_STEPS=1000000 build/release/tests/unit/client/e2ee/test_session_set_chaos */
#include "tests/lib/e2ee_device.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum {
	DEVICES = 3,
	QUEUE_MAX = 64,
	OVERTAKEN_MAX = 8 /* keeps a delayed message within the 5 chains that the ratchet retains */
};

struct queued_message {
	struct sent_envelope envelope;
	char text[40];
	unsigned overtaken; /* number of other messages decrypted since this one was sent */
	bool duplicate;	    /* this message has already been decrypted once */
};

static struct e2ee_device devices[DEVICES];
static struct queued_message queue[QUEUE_MAX]; /* in the order of sending */
static unsigned n_queued;
static struct rand rng;
static unsigned long n_sent, n_decrypted, n_duplicates, n_lost, n_started, n_replaced, n_heartbeats;

static void dequeue(unsigned i)
{
	n_queued--;
	memmove(queue + i, queue + i + 1, (n_queued - i) * sizeof *queue);
}

static void send_message(unsigned from, const char *text)
{
	struct e2ee_device *to[E2EE_DEVICES_MAX];
	struct sent_envelope envelopes[E2EE_DEVICES_MAX];
	struct err e;
	unsigned i, n = 0;
	int rv;

	for (i = 0; i < DEVICES; i++)
		if (i != from && (n == 0 || rand_below(&rng, 2)))
			to[n++] = &devices[i];
	if (n == 1 && rand_below(&rng, 2))
		to[0] = &devices[from ? 0 : DEVICES - 1];
	if (n_queued + n > QUEUE_MAX)
		return;
	for (i = 0; i < n; i++) {
		struct e2ee_device *p = &devices[from];
		struct session_set *s = &p->sessions[to[i]->number];
		enum session_set_status status = session_set_status(s, &p->self, &to[i]->peer,
								    p->now_ms);

		if (status != SESSION_READY || rand_below(&rng, 100) == 0) {
			if (e2ee_device_prekeys_low(to[i])) /* the server would send prekeys-low */
				e2ee_device_refill_prekeys(to[i]);
			assert_int_equal(e2ee_device_start_session(p, to[i], &e), 0);
			n_started++;
		}
	}
	rv = e2ee_device_encrypt(&devices[from], to, n, text, envelopes, &e);
	if (rv)
		fail_msg("%s", e.msg);
	for (i = 0; i < n; i++) {
		struct queued_message *msg = &queue[n_queued++];

		memset(msg, 0, sizeof *msg);
		msg->envelope = envelopes[i];
		snprintf(msg->text, sizeof msg->text, "%s", text ? text : "");
		n_sent++;
	}
}

/* Decrypts message i. Sometimes it stays in the queue as a duplicate, which must be rejected. */
static void receive_message(unsigned i)
{
	struct queued_message *msg = &queue[i];
	struct e2ee_device *recipient = &devices[msg->envelope.to],
			   *from = &devices[msg->envelope.from];
	struct envelope_plaintext o;
	struct err e;
	unsigned sessions = recipient->sessions[from->number].n, k;
	int rv = e2ee_device_decrypt(recipient, from, &msg->envelope, &o, &e);

	if (msg->duplicate) {
		if (rv != ERR_REPEATED && rv != ERR_NO_SESSION && rv != ERR_CHECKSUM &&
		    rv != ERR_PREKEY)
			fail_msg("duplicate not rejected: %s, %s", msg->text, err_name(rv));
		n_duplicates++;
		sent_envelope_release(&msg->envelope);
		dequeue(i);
		return;
	}
	if (rv)
		fail_msg("%s from %u to %u: %s (%s)", msg->text, msg->envelope.from,
			 msg->envelope.to, err_name(rv), e.msg);
	assert_int_equal(o.content.len, strlen(msg->text));
	assert_memory_equal(o.content.data, msg->text, o.content.len);
	assert_int_equal(o.empty, msg->text[0] == 0);
	prim_wipe_buf(&o.content);
	n_decrypted++;
	n_replaced += o.keyring_changed && sessions > 0;
	if (rand_below(&rng, 8) == 0) {
		msg->duplicate = true;
	} else {
		sent_envelope_release(&msg->envelope);
		dequeue(i);
	}
	for (k = 0; k < n_queued; k++)
		queue[k].overtaken++;
	if (o.heartbeat) {
		send_message(recipient->number, NULL);
		n_heartbeats++;
	}
}

static void deliver(void)
{
	unsigned i = (unsigned)rand_below(&rng, n_queued), k;

	if (i > 6)
		i = (unsigned)rand_below(&rng, 3);
	for (k = 0; k < n_queued; k++)
		if (queue[k].overtaken > OVERTAKEN_MAX && !queue[k].duplicate) {
			i = k;
			break;
		}
	if (rand_below(&rng, 20) == 0) {
		n_lost += !queue[i].duplicate;
		sent_envelope_release(&queue[i].envelope);
		dequeue(i);
	} else {
		receive_message(i);
	}
}

static void advance_time_and_maintain_keys(struct e2ee_device *p)
{
	keyring_delete_used(&p->keyring);
	p->now_ms += rand_below(&rng, KEYRING_DAY_MS / 4);
	e2ee_device_refill_prekeys(p);
}

static void messages_decrypt_once_in_any_order(void **state)
{
	const char *seed_text = getenv("E2EE_SEED"), *steps_text = getenv("E2EE_STEPS");
	uint64_t seed = seed_text ? strtoull(seed_text, NULL, 0) : rand_u64(&rand_real);
	unsigned long step, steps = steps_text ? strtoul(steps_text, NULL, 0) : 100000;
	char text[40];
	unsigned i;

	(void)state;
	print_message("E2EE_SEED=%" PRIu64 "\n", seed);
	rand_seeded(&rng, seed);
	for (i = 0; i < DEVICES; i++) {
		/* Device 2 supports only suite 1. */
		e2ee_device_init(&devices[i], i, i == 2 ? 1u << SUITE_CLASSIC : SUITES_ALL, seed);
		devices[i].lazy = true;
	}
	for (step = 0; step < steps; step++) {
		for (i = 0; i < DEVICES; i++) /* serialize the state in 1 of 16 steps */
			devices[i].lazy = rand_below(&rng, 16) != 0;
		if (n_queued == 0 || (n_queued < QUEUE_MAX / 2 && rand_below(&rng, 2))) {
			snprintf(text, sizeof text, "message %lu", step);
			send_message((unsigned)rand_below(&rng, DEVICES), text);
		} else {
			deliver();
		}
		if (rand_below(&rng, 1000) == 0)
			advance_time_and_maintain_keys(&devices[rand_below(&rng, DEVICES)]);
	}
	while (n_queued > 0)
		receive_message(0);
	print_message("sent %lu, decrypted %lu, lost %lu, duplicates rejected %lu, sessions "
		      "started %lu, sessions replaced %lu, heartbeats %lu\n",
		      n_sent, n_decrypted, n_lost, n_duplicates, n_started, n_replaced,
		      n_heartbeats);
	assert_int_equal(n_decrypted + n_lost, n_sent);
	assert_true(steps < 10000 || (n_duplicates > 0 && n_lost > 0 && n_replaced > 0));
	for (i = 0; i < DEVICES; i++)
		e2ee_device_release(&devices[i]);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(messages_decrypt_once_in_any_order),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
