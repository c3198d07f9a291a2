/* Two devices in this process write letters to each other, without a server. */
#include "base/assert.h"
#include "client/e2ee/envelope.h"
#include "tools/quipu-bench/commands/e2ee.h"

#include <string.h>
#include <time.h>

#define NOW_MS 1800000000000ull

struct device {
	struct identity self;
	struct keyring keyring;
	struct peer peer; /* as the other one sees it */
	struct buf row;	  /* sessions with the other one */
};

static uint64_t cpu_ns(void)
{
	struct timespec t;

	clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &t);
	return (uint64_t)t.tv_sec * 1000000000 + (uint64_t)t.tv_nsec;
}

static void device_make(struct device *d, uint32_t number, unsigned suites)
{
	static const struct keyring_left none;

	memset(d, 0, sizeof *d);
	identity_make(&d->self, suites, &rand_real);
	d->peer.account = d->self.account = number;
	d->peer.device = d->self.device = number;
	d->peer.suites = suites;
	memcpy(d->peer.ik, d->self.ik.public, PRIM_KEY);
	keyring_init(&d->keyring);
	keyring_tend(&d->keyring, suites, &none, NOW_MS, &rand_real);
}

static void device_release(struct device *d)
{
	identity_release(&d->self);
	keyring_release(&d->keyring);
	prim_wipe_buf(&d->row);
}

static struct prekey_bundle bundle_of(const struct device *d, enum suite suite)
{
	struct prekey_bundle b = { .device = d->self.device, .list = 1, .has_one = true };
	struct prekeys all;
	unsigned i;

	keyring_publish(&d->keyring, &d->self, &all);
	memcpy(b.identity, d->self.ik.public, PRIM_KEY);
	for (i = 0; i < all.n_signed; i++)
		if (all.sign[i].suite == suite)
			b.sign = all.sign[i];
	b.one = all.one[0];
	b.has_kem = suite == SUITE_HYBRID;
	if (b.has_kem)
		b.kem = all.kem[0];
	return b;
}

static void pass(struct device *from, struct device *to, const void *text, size_t len,
		 struct letters_cost *c)
{
	struct sessions s, r;
	struct letter_to one = { &to->peer, &s, 0, BUF_INIT };
	struct letter_opened opened;
	struct buf body = BUF_INIT;
	unsigned failed;
	struct err e;
	uint64_t t0 = cpu_ns(), t1;

	AZ(sessions_decode(&s, from->row.data, from->row.len, &e));
	AZ(letter_seal(&from->self, &one, 1, text, len, NOW_MS, &rand_real, &body, &failed, &e));
	buf_clear(&from->row);
	sessions_encode(&s, &from->row);
	sessions_release(&s);
	t1 = cpu_ns();
	c->seal_ns += t1 - t0;
	sessions_init(&r);
	if (to->row.len)
		AZ(sessions_decode(&r, to->row.data, to->row.len, &e));
	AZ(letter_open(&to->self, &to->keyring, &from->peer, &r, one.kind, one.key.data,
		       one.key.len, body.data, body.len, NOW_MS, &opened, &e));
	buf_clear(&to->row);
	sessions_encode(&r, &to->row);
	sessions_release(&r);
	c->open_ns += cpu_ns() - t1;
	c->n++;
	AN(opened.content.len == len);
	prim_wipe_buf(&opened.content);
	buf_release(&one.key);
	buf_release(&body);
}

static void begin(struct device *by, const struct device *with, const struct prekey_bundle *b)
{
	struct sessions s;
	struct err e;

	sessions_init(&s);
	AZ(sessions_begin(&s, &by->self, &with->peer, b, NOW_MS, &rand_real, &e));
	buf_clear(&by->row);
	sessions_encode(&s, &by->row);
	sessions_release(&s);
}

void letters_measure(struct letters_figures *f, int suite, const void *text, size_t len,
		     uint64_t part_ns)
{
	struct device ann, bob;
	struct prekey_bundle b;
	uint64_t t0, t1;

	memset(f, 0, sizeof *f);
	device_make(&ann, 1, 1u << suite);
	device_make(&bob, 2, 1u << suite);
	b = bundle_of(&bob, (enum suite)suite);
	for (t0 = cpu_ns(); cpu_ns() - t0 < part_ns / 3;) {
		t1 = cpu_ns();
		begin(&ann, &bob, &b);
		f->first.seal_ns += cpu_ns() - t1;
		buf_clear(&bob.row);
		bob.keyring.n_seen = 0; /* the same bundle again and again */
		pass(&ann, &bob, text, len, &f->first);
	}
	pass(&bob, &ann, text, len, &f->turn);
	pass(&ann, &bob, text, len, &f->turn);
	for (t0 = cpu_ns(); cpu_ns() - t0 < part_ns / 3;)
		pass(&ann, &bob, text, len, &f->same);
	memset(&f->turn, 0, sizeof f->turn);
	for (t0 = cpu_ns(); cpu_ns() - t0 < part_ns / 3;) {
		pass(&bob, &ann, text, len, &f->turn);
		pass(&ann, &bob, text, len, &f->turn);
	}
	device_release(&ann);
	device_release(&bob);
}
