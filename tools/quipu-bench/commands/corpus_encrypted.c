/* corpus --encrypted: the same messages between devices that encrypt.  Everybody registers a
 * number and has one to three devices, which publish their lists and prekeys; the busiest
 * ones also talk in groups.  A message is sealed, sent, delivered and opened by client/ on
 * each device that it is for, then compared: the text, its sender, each once, in the order
 * of the device that wrote it.  That the servers know nothing of it is for who reads their
 * files, memory and traffic (search.c). */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/rand.h"
#include "client/e2ee/vault.h"
#include "tools/quipu-bench/bench.h"
#include "tools/quipu-bench/e2ee_devices.h"
#include "tools/quipu-bench/expected_messages.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>

#define OPEN_DEFAULT 1024
#define CONNECTING_MAX 128 /* phones that are not live yet */
#define MISSING_SAID 15

struct secrets {
	const struct options *o;
	struct report r;
	struct servers v;
	struct posts p;
	struct vault *vault; /* one for all: nothing of theirs is on a disk */
	struct home *homes;  /* by phone */
	struct phones *phones;
	uint64_t run; /* first half of all message ids */
	uint32_t sent, settled, done, circles;
	uint64_t begin_us, said_us;
	struct join_figures joined;
	struct hist ack, delivery;
};

static bool number_of(const struct secrets *c, const uint8_t *mid, uint32_t *i)
{
	uint64_t n = get_u64(mid + 8);

	*i = (uint32_t)n;
	return get_u64(mid) == c->run && n < c->sent;
}

static void count(struct secrets *c, const struct post *x)
{
	c->done += x->settled && x->got == x->want;
}

static void on_settled(void *arg, size_t me, const uint8_t mid[16], const char *problem)
{
	struct secrets *c = arg;
	struct post *x;
	uint32_t i;

	/* Devices also tell each other things of their own. */
	if (!number_of(c, mid, &i))
		return;
	x = &c->p.post[i];
	if (problem)
		report_fail(&c->r, "message %u of device %zu was refused: %s", i, me, problem);
	x->settled = true;
	c->settled++;
	hist_add(&c->ack, bench_now_us() - x->start_us);
	count(c, x);
}

static void on_text(void *arg, size_t me, const struct phone_text *p)
{
	struct secrets *c = arg;
	const char *problem;
	struct home *from;
	struct post *x;
	uint32_t i;

	if (!number_of(c, p->mid, &i)) {
		report_fail(&c->r, "device %zu: number %" PRIu64 " is not of this run", me, p->n);
		return;
	}
	x = &c->p.post[i];
	from = &c->homes[post_phone(&c->p, x)];
	if (p->from != from->account || p->device != from->device ||
	    p->group != (x->circle ? c->p.circles[x->to].id : 0))
		report_fail(&c->r, "device %zu: message %u has another sender or conversation", me,
			    i);
	problem = post_arrived(&c->p, i, (uint32_t)me, p->lamport, p->text, p->len);
	if (problem) {
		report_fail(&c->r, "device %zu: message %u %s", me, i, problem);
		return;
	}
	hist_add(&c->delivery, bench_now_us() - x->start_us);
	count(c, x);
}

static void on_group(void *arg, size_t me, uint64_t group, const char *problem)
{
	struct secrets *c = arg;

	if (problem)
		report_fail(&c->r, "device %zu cannot make group %016" PRIx64 ": %s", me, group,
			    problem);
	c->circles++;
}

/* ---- the run -------------------------------------------------------------- */

static void on_joined(void *arg, size_t accounts, size_t devices)
{
	struct secrets *c = arg;

	if (bench_now_us() - c->said_us < 1000000)
		return;
	c->said_us = bench_now_us();
	progress(c->o, "%zu of %u people, %zu of %u devices", accounts, c->p.people, devices,
		 c->p.phones);
}

/* Turn until `n` of something are there; false when nothing moves any more. */
struct patience {
	uint64_t last, moved_us;
};
static bool goes_on(const struct secrets *c, struct patience *p, uint64_t now)
{
	if (p->last != now || !p->moved_us)
		p->moved_us = bench_now_us();
	p->last = now;
	return bench_now_us() - p->moved_us < c->o->stall_s * 1000000ull;
}

/* All devices live, all groups made. */
static int meet(struct secrets *c, struct err *e)
{
	struct patience p = { 0 };
	struct phones_counts n;
	uint32_t i = 0, k;
	int rv = 0;

	do {
		phones_count(c->phones, &n);
		while (!rv && i < c->p.phones && i < n.ready + CONNECTING_MAX) {
			rv = phone_add(c->phones, i, &c->homes[i], e);
			i++;
		}
		phones_turn(c->phones, 10);
		if (!rv && !goes_on(c, &p, n.live + n.ready))
			rv = err_set(e, ERR_TIMEOUT, "%zu of %u devices are live: %s", n.live,
				     c->p.phones, n.trouble);
	} while (!rv && (n.live < c->p.phones || n.ready < c->p.phones));
	progress(c->o, "%zu devices are live", n.live);
	for (i = 0; !rv && i < c->p.n_circles; i++) {
		const struct circle *g = &c->p.circles[i];
		uint64_t accounts[CIRCLE_MEMBERS_MAX];

		for (k = 0; k < g->n; k++)
			accounts[k] = c->homes[c->p.first[g->member[k]]].account;
		rv = phone_group(c->phones, c->p.first[g->member[0]], g->id, accounts + 1, g->n - 1,
				 e);
	}
	while (!rv && c->circles < c->p.n_circles) {
		phones_turn(c->phones, 10);
		if (!goes_on(c, &p, c->circles))
			rv = err_set(e, ERR_TIMEOUT, "%u of %u groups were made", c->circles,
				     c->p.n_circles);
	}
	return rv;
}

static bool may_send(const struct secrets *c)
{
	uint64_t us = bench_now_us() - c->begin_us;

	return c->sent < c->p.n &&
	       c->sent - c->done < (c->o->inflight ? c->o->inflight : OPEN_DEFAULT) &&
	       (!c->o->rate || c->sent < us * c->o->rate / 1000000);
}

static void send_next(struct secrets *c)
{
	uint32_t i = c->sent++;
	struct post *x = &c->p.post[i];
	const struct text *t = &c->p.t->texts[x->text];
	uint64_t to = x->circle ? c->p.circles[x->to].id : c->homes[c->p.first[x->to]].account;
	uint8_t mid[16];
	struct err e;

	put_u64(mid, c->run);
	put_u64(mid + 8, i);
	x->start_us = bench_now_us();
	if (phone_say(c->phones, post_phone(&c->p, x), to, mid, c->p.t->bytes.data + t->at, t->len,
		      &e))
		report_fail(&c->r, "message %u: %s", i, e.msg);
}

/* Until all is acked and opened everywhere, or nothing moves any more. */
static void send_all(struct secrets *c)
{
	struct patience p = { 0 };
	uint64_t next;

	servers_mark(&c->v);
	if (c->o->begun) {
		FILE *f = fopen(c->o->begun, "we");

		if (f)
			fclose(f);
	}
	c->begin_us = bench_now_us();
	next = c->begin_us + 1000000;
	while (c->done < c->p.n && goes_on(c, &p, c->settled + c->p.got)) {
		uint64_t now;

		while (may_send(c))
			send_next(c);
		phones_turn(c->phones, c->o->rate ? 1 : 10);
		now = bench_now_us();
		if (now < next)
			continue;
		next = now + 1000000;
		servers_sample(&c->v);
		progress(c->o,
			 "%3.0f s: %u sent, %u acked, %u everywhere; %" PRIu64 " of %" PRIu64
			 " letters opened",
			 (double)(now - c->begin_us) / 1e6, c->sent, c->settled, c->done, c->p.got,
			 c->p.want);
	}
	servers_sample(&c->v);
}

static double cpu_s(void)
{
	struct rusage u;

	getrusage(RUSAGE_SELF, &u);
	return (double)(u.ru_utime.tv_sec + u.ru_stime.tv_sec) +
	       (double)(u.ru_utime.tv_usec + u.ru_stime.tv_usec) / 1e6;
}

static void say_who(struct secrets *c)
{
	const struct posts *p = &c->p;
	uint32_t i, n = 0;

	for (i = 0; i < p->n_circles; i++)
		n += p->circles[i].n;
	report_u64(&c->r, "accounts", p->people);
	report_u64(&c->r, "devices", p->phones);
	report_u64(&c->r, "groups", p->n_circles);
	report_u64(&c->r, "members_of_groups", n);
	report_real(&c->r, "registered_per_s", (double)c->joined.accounts / c->joined.register_s);
	report_real(&c->r, "devices_with_keys_per_s", p->phones / c->joined.devices_s);
}

static void say_missing(struct secrets *c)
{
	uint32_t i = 0, phone = 0, said;

	for (said = 0; said < MISSING_SAID && posts_missing(&c->p, &i, &phone); said++, phone++) {
		const struct post *x = &c->p.post[i];

		report_fail(&c->r,
			    "message %u of device %u of %016" PRIx64 ", to %s, is not on "
			    "device %u of %016" PRIx64,
			    i, x->device + 1, c->homes[post_phone(&c->p, x)].account,
			    x->circle ? "a group" : "somebody", c->homes[phone].device,
			    c->homes[phone].account);
	}
}

static void judge(struct secrets *c, double cpu)
{
	double s = (double)(bench_now_us() - c->begin_us) / 1e6;
	const struct posts *p = &c->p;
	uint64_t lost, reordered;
	struct phones_counts n;

	phones_count(c->phones, &n);
	posts_judge(p, &lost, &reordered);
	report_u64(&c->r, "messages", p->t->n);
	report_u64(&c->r, "messages_to_groups", p->n - p->t->n);
	report_u64(&c->r, "letters", p->want);
	report_u64(&c->r, "opened", p->got);
	report_u64(&c->r, "undecryptable", n.unreadable + n.lost);
	report_u64(&c->r, "asked_for_again", n.retries);
	report_u64(&c->r, "lost", lost);
	report_u64(&c->r, "doubled", p->doubled);
	report_u64(&c->r, "reordered", reordered);
	report_u64(&c->r, "changed", p->changed + p->astray);
	report_u64(&c->r, "servers_killed", c->v.deaths);
	report_real(&c->r, "seconds", s);
	report_real(&c->r, "messages_per_s", c->done / s);
	report_real(&c->r, "letters_per_s", (double)p->got / s);
	report_real(&c->r, "device_cpu_us_per_letter", cpu * 1e6 / (double)(p->got ? p->got : 1));
	report_hist(&c->r, "ack", &c->ack);
	report_hist(&c->r, "delivery", &c->delivery);
	report_u64(&c->r, "reconnects", n.reconnects);
	report_u64(&c->r, "calls_to_the_key_directory", n.calls);
	report_ground(&c->r, &c->v, c->settled);
	if (c->done < p->n || lost)
		report_fail(&c->r,
			    "of %u messages %u were acked and %u read everywhere; %" PRIu64
			    " letters are missing, %zu wait for keys: %s",
			    p->n, c->settled, c->done, lost, n.waiting, n.trouble);
	say_missing(c);
	if (reordered)
		report_fail(&c->r, "%" PRIu64 " letters stand before the sender's earlier one",
			    reordered);
	/* A key that is late is asked for, and that is well; nobody misses a message. */
	if (n.unreadable || n.lost || n.misfits || n.plain)
		report_fail(&c->r,
			    "%" PRIu64 " unreadable, %" PRIu64 " misfits, %" PRIu64
			    " not encrypted: %s",
			    n.unreadable + n.lost, n.misfits, n.plain, n.trouble);
}

static int prepare(struct secrets *c, const struct traffic *t, struct err *e)
{
	struct join_config join = {
		.gateways = c->o->gateways,
		.admins = c->o->admins,
		.progress = on_joined,
		.arg = c,
	};
	struct phones_config cfg = {
		.gateways = c->o->gateways,
		.text = on_text,
		.settled = on_settled,
		.group = on_group,
		.arg = c,
	};
	int rv = servers_open(&c->v, c->o, e);

	if (rv)
		return rv;
	/* The gateways speak without TLS here; thousands of copies of the system's
	 * authorities would take minutes and gigabytes. */
	setenv("SSL_CERT_FILE", "/dev/null", 1);
	c->run = rand_u64(&rand_real);
	posts_make(&c->p, t, c->o->groups, c->o->seed);
	c->homes = xcalloc(c->p.phones, sizeof *c->homes);
	cfg.vault = join.vault = c->vault = vault_new(&rand_real);
	cfg.n = c->p.phones;
	join.accounts = c->p.people;
	join.devices = c->p.devices;
	rv = join_people(&join, c->homes, &c->joined, e);
	if (!rv)
		rv = phones_open(&c->phones, &cfg, e);
	return rv ? rv : meet(c, e);
}

int bench_secrets(const struct options *o, struct traffic *t)
{
	struct secrets *c = xcalloc(1, sizeof *c);
	struct err e = { 0 };
	uint32_t i;
	int rv;

	c->o = o;
	report_init(&c->r, o, "corpus --encrypted");
	report_text(&c->r, "traffic", o->file ? o->file : "made up in the shape of the corpus");
	if (prepare(c, t, &e)) {
		report_fail(&c->r, "%s", e.msg);
	} else {
		double cpu = cpu_s();

		say_who(c);
		send_all(c);
		judge(c, cpu_s() - cpu);
	}
	phones_close(c->phones);
	for (i = 0; c->homes && i < c->p.phones; i++)
		home_release(&c->homes[i]);
	free(c->homes);
	vault_free(c->vault);
	posts_release(&c->p);
	servers_close(&c->v);
	rv = report_end(&c->r);
	free(c);
	return rv;
}
