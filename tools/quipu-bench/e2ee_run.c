/* Measures two in-process devices that exchange encrypted messages without a server. */
#include "base/assert.h"
#include "client/e2ee/envelope.h"
#include "tools/quipu-bench/commands/e2ee.h"

#include <string.h>
#include <time.h>

#define NOW_MS 1800000000000ull

struct device {
	struct device_identity self;
	struct keyring keyring;
	struct remote_device peer; /* this device's public identity */
	struct buf row;		   /* encoded sessions with the other device */
};

static uint64_t cpu_ns(void)
{
	struct timespec t;

	clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &t);
	return (uint64_t)t.tv_sec * 1000000000 + (uint64_t)t.tv_nsec;
}

static void device_init(struct device *d, uint32_t number, unsigned suites)
{
	static const struct keyring_counts none;

	memset(d, 0, sizeof *d);
	identity_generate(&d->self, suites, &rand_real);
	d->peer.account = d->self.account = number;
	d->peer.device = d->self.device = number;
	d->peer.suites = suites;
	memcpy(d->peer.ik, d->self.ik.public, PRIM_KEY);
	keyring_init(&d->keyring);
	keyring_maintain(&d->keyring, suites, &none, NOW_MS, &rand_real);
}

static void device_release(struct device *d)
{
	identity_release(&d->self);
	keyring_release(&d->keyring);
	prim_wipe_buf(&d->row);
}

static struct prekey_bundle make_bundle(const struct device *d, enum suite suite)
{
	struct prekey_bundle b = { .device = d->self.device,
				   .list_epoch = 1,
				   .has_one_time = true };
	struct prekeys all;
	unsigned i;

	keyring_prepare_upload(&d->keyring, &d->self, &all);
	memcpy(b.identity, d->self.ik.public, PRIM_KEY);
	for (i = 0; i < all.n_signed; i++)
		if (all.signed_keys[i].suite == suite)
			b.signed_key = all.signed_keys[i];
	b.one_time = all.one_time[0];
	b.has_kem = suite == SUITE_HYBRID;
	if (b.has_kem)
		b.kem = all.kem[0];
	return b;
}

static void exchange_message(struct device *from, struct device *to, const void *text, size_t len,
			     struct e2ee_cost *c)
{
	struct session_set s, r;
	struct envelope_recipient recipient = { &to->peer, &s, 0, BUF_INIT };
	struct envelope_plaintext opened;
	struct buf body = BUF_INIT;
	unsigned failed;
	struct err e;
	uint64_t t0 = cpu_ns(), t1;

	AZ(session_set_decode(&s, from->row.data, from->row.len, &e));
	AZ(envelope_encrypt(&from->self, &recipient, 1, text, len, NOW_MS, &rand_real, &body,
			    &failed, &e));
	buf_clear(&from->row);
	session_set_encode(&s, &from->row);
	session_set_release(&s);
	t1 = cpu_ns();
	c->encrypt_ns += t1 - t0;
	session_set_init(&r);
	if (to->row.len)
		AZ(session_set_decode(&r, to->row.data, to->row.len, &e));
	AZ(envelope_decrypt(&to->self, &to->keyring, &from->peer, &r, recipient.kind,
			    recipient.key.data, recipient.key.len, body.data, body.len, NOW_MS,
			    &opened, &e));
	buf_clear(&to->row);
	session_set_encode(&r, &to->row);
	session_set_release(&r);
	c->decrypt_ns += cpu_ns() - t1;
	c->n++;
	AN(opened.content.len == len);
	prim_wipe_buf(&opened.content);
	buf_release(&recipient.key);
	buf_release(&body);
}

static void start_session(struct device *initiator, const struct device *responder,
			  const struct prekey_bundle *b)
{
	struct session_set s;
	struct err e;

	session_set_init(&s);
	AZ(session_set_initiate(&s, &initiator->self, &responder->peer, b, NOW_MS, &rand_real, &e));
	buf_clear(&initiator->row);
	session_set_encode(&s, &initiator->row);
	session_set_release(&s);
}

void e2ee_measure(struct e2ee_results *results, int suite, const void *text, size_t len,
		  uint64_t budget_ns)
{
	struct device ann, bob;
	struct prekey_bundle b;
	uint64_t t0, t1;

	memset(results, 0, sizeof *results);
	device_init(&ann, 1, 1u << suite);
	device_init(&bob, 2, 1u << suite);
	b = make_bundle(&bob, (enum suite)suite);
	for (t0 = cpu_ns(); cpu_ns() - t0 < budget_ns / 3;) {
		t1 = cpu_ns();
		start_session(&ann, &bob, &b);
		results->first.encrypt_ns += cpu_ns() - t1;
		buf_clear(&bob.row);
		bob.keyring.n_seen = 0; /* defeat replay detection to reuse the bundle */
		exchange_message(&ann, &bob, text, len, &results->first);
	}
	exchange_message(&bob, &ann, text, len, &results->new_chain);
	exchange_message(&ann, &bob, text, len, &results->new_chain);
	for (t0 = cpu_ns(); cpu_ns() - t0 < budget_ns / 3;)
		exchange_message(&ann, &bob, text, len, &results->same_chain);
	memset(&results->new_chain, 0, sizeof results->new_chain);
	for (t0 = cpu_ns(); cpu_ns() - t0 < budget_ns / 3;) {
		exchange_message(&bob, &ann, text, len, &results->new_chain);
		exchange_message(&ann, &bob, text, len, &results->new_chain);
	}
	device_release(&ann);
	device_release(&bob);
}
