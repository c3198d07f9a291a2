/* `quipu-bench sync`: fills an inbox, then measures how fast a device that was offline reads
 * it, both as a stream and in pages. Streaming advances a device's cursor, so the account has
 * several devices and each streams once.
 *
 * To measure with cold caches, restart the servers between these two commands:
 *
 *  quipu-bench sync --only fill --inbox-file FILE
 *  quipu-bench sync --only stream --inbox-file FILE */
#include "base/alloc.h"
#include "base/bytes.h"
#include "client/store/store.h"
#include "gateway/auth/token.h"
#include "tools/quipu-bench/commands.h"
#include "tools/quipu-bench/generator/bodies.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"
#include "tools/quipu-bench/generator/users.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define SENDERS 64
#define DEPTH 16 /* sends in flight per sender */
#define DEVICES 6
#define PAGE_ITEMS 500
#define PAGES_IN_FLIGHT 4

struct inbox {
	uint64_t account;
	uint32_t devices[DEVICES], epochs[DEVICES];
	unsigned n, used; /* number of devices; how many have streamed */
	uint64_t messages, bytes;
	uint64_t nonce, seed; /* message ID prefix; seed of the body pool */
};

struct sync_run {
	const struct options *o;
	struct fleet fleet;
	struct inbox inbox;
	struct servers servers;
	uint64_t next_tag, acked, received, requested, mismatches;
	uint64_t last_seq[SENDERS];
	uint8_t *pool;
	bool *seen;
	bool failed;
};

/* ---- The inbox file ---------------------------------------------------------------------- */

static int inbox_save(const struct inbox *inbox, const char *path, struct err *e)
{
	FILE *f = fopen(path, "we");
	unsigned i;

	if (!f)
		return err_errno(e, errno, "cannot create %s", path);
	fprintf(f, "%" PRIx64 " %" PRIu64 " %" PRIu64 " %" PRIx64 " %" PRIx64 " %u %u\n",
		inbox->account, inbox->messages, inbox->bytes, inbox->nonce, inbox->seed, inbox->n,
		inbox->used);
	for (i = 0; i < inbox->n; i++)
		fprintf(f, "%u %u\n", inbox->devices[i], inbox->epochs[i]);
	return fclose(f) ? err_errno(e, errno, "cannot write %s", path) : 0;
}

static int inbox_load(struct inbox *inbox, const char *path, struct err *e)
{
	FILE *f = fopen(path, "re");
	unsigned i;
	int n;

	if (!f)
		return err_errno(e, errno, "cannot open %s", path);
	n = fscanf(f, "%" SCNx64 " %" SCNu64 " %" SCNu64 " %" SCNx64 " %" SCNx64 " %u %u",
		   &inbox->account, &inbox->messages, &inbox->bytes, &inbox->nonce, &inbox->seed,
		   &inbox->n, &inbox->used);
	if (n != 7 || !inbox->n || inbox->messages > BENCH_MESSAGES_MAX ||
	    inbox->bytes > CLIENT_BODY_MAX)
		n = 0;
	if (n && inbox->n <= DEVICES)
		for (i = 0; i < inbox->n && n > 0; i++)
			n = fscanf(f, "%u %u", &inbox->devices[i], &inbox->epochs[i]) - 1;
	fclose(f);
	return n > 0 && inbox->n <= DEVICES ?
		       0 :
		       err_set(e, ERR_FORMAT,
			       "cannot load %s: invalid inbox file; create one with "
			       "`quipu-bench sync --only fill`",
			       path);
}

static char *issue_token(const struct options *o, const struct inbox *inbox, unsigned i,
			 struct err *e)
{
	return token_issue(o->token_key, inbox->account, inbox->devices[i], inbox->epochs[i],
			   TOKEN_TTL_BENCH_S, e);
}

/* ---- Filling the inbox ------------------------------------------------------------------- */

static void send_more(struct fleet_device *dev)
{
	struct sync_run *s = dev->fleet->arg;
	size_t i = (size_t)dev->arg;

	while (dev->in_flight < DEPTH && device_can_send(dev) && s->next_tag < s->inbox.messages) {
		s->last_seq[i] = device_send(dev, s->inbox.account, s->last_seq[i],
					     bench_body(s->pool, s->next_tag),
					     (uint32_t)s->inbox.bytes, s->next_tag);
		s->next_tag++;
	}
}

static void on_fill_ack(struct fleet_device *dev, struct pending_send *snd, const struct wire *w)
{
	struct sync_run *s = dev->fleet->arg;

	(void)snd;
	if (!w)
		s->failed = true;
	s->acked++;
	send_more(dev);
}

static int add_devices(const struct options *o, struct inbox *inbox, struct err *e)
{
	char *first = xstrdup(o->admins), account[17];
	int rv = 0;

	first[strcspn(first, ",")] = 0;
	snprintf(account, sizeof account, "%016" PRIx64, inbox->account);
	while (!rv && inbox->n < DEVICES) {
		json_t *j = admin_call(first, "device-add", json_pack("{s:s}", "account", account),
				       e);

		if (j) {
			inbox->devices[inbox->n] =
				(uint32_t)json_integer_value(json_object_get(j, "device"));
			inbox->epochs[inbox->n++] =
				(uint32_t)json_integer_value(json_object_get(j, "epoch"));
		} else {
			rv = err_wrap(e, "cannot add a device");
		}
		json_decref(j);
	}
	free(first);
	return rv;
}

static int fill_inbox(struct sync_run *s, struct err *e)
{
	struct user *u = xcalloc(SENDERS + 1, sizeof *u);
	struct fleet_device *senders = xcalloc(SENDERS, sizeof *senders);
	uint64_t t0, last = 0, progress_us;
	unsigned i;
	int rv = users_create(s->o, u, SENDERS + 1, e);

	s->inbox.messages = s->o->messages ? s->o->messages : 100000;
	s->inbox.bytes = s->o->bytes ? s->o->bytes : 256;
	s->inbox.account = u[SENDERS].account;
	s->inbox.devices[0] = u[SENDERS].device;
	s->inbox.epochs[0] = u[SENDERS].epoch;
	s->inbox.n = 1;
	s->inbox.used = 0;
	if (!rv)
		rv = add_devices(s->o, &s->inbox, e);
	s->inbox.nonce = get_u64(s->fleet.nonce);
	s->inbox.seed = rand_u64(&s->fleet.rand);
	s->pool = bench_pool(s->inbox.bytes, s->inbox.seed);
	s->fleet.on_ack = on_fill_ack;
	s->fleet.on_live = send_more;
	for (i = 0; i < SENDERS && !rv; i++) {
		device_init(&senders[i], &s->fleet, u[i].account, u[i].device, u[i].token, i);
		u[i].token = NULL;
		senders[i].arg = (void *)(size_t)i;
		device_connect(&senders[i]);
	}
	t0 = progress_us = bench_now_us();
	while (!rv && s->acked < s->inbox.messages) {
		fleet_poll(&s->fleet, 10);
		if (s->acked != last) {
			if (s->acked / 20000 != last / 20000)
				log_progress(s->o, "fill: %" PRIu64 " of %" PRIu64, s->acked,
					     s->inbox.messages);
			last = s->acked;
			progress_us = s->fleet.now_us;
		} else if (s->fleet.now_us - progress_us > s->o->stall_s * 1000000ull) {
			rv = err_set(e, ERR_TIMEOUT,
				     "filling the inbox stalled at %" PRIu64 " of %" PRIu64
				     " messages: %s",
				     s->acked, s->inbox.messages, s->fleet.stats.last_error);
		}
	}
	if (!rv && s->failed)
		rv = err_set(e, ERR_UNAVAILABLE, "cannot fill the inbox: a send was rejected: %s",
			     s->fleet.stats.last_error);
	if (!rv)
		log_progress(s->o, "fill: %" PRIu64 " messages in %.1f s", s->inbox.messages,
			     (double)(bench_now_us() - t0) / 1e6);
	for (i = 0; i < SENDERS; i++)
		if (senders[i].fleet)
			device_release(&senders[i]);
	s->fleet.on_ack = NULL;
	s->fleet.on_live = NULL;
	free(senders);
	users_free(u, SENDERS + 1);
	return rv;
}

/* ---- Reading the inbox ------------------------------------------------------------------- */

/* Verifies that `w` has inbox number `n` and is an unchanged message not seen before. */
static void verify_record(struct sync_run *s, const struct wire *w, uint64_t n)
{
	uint64_t tag;

	if (w->u[W_N] == n && fleet_parse_tag(&s->fleet, w->b[W_MID], &tag) &&
	    tag < s->inbox.messages && !s->seen[tag] && w->b[W_BODY].n == s->inbox.bytes &&
	    memcmp(w->b[W_BODY].p, bench_body(s->pool, tag), s->inbox.bytes) == 0)
		s->seen[tag] = true;
	else
		s->mismatches++;
}

static void on_deliver(struct fleet_device *dev, const struct wire *w)
{
	struct sync_run *s = dev->fleet->arg;

	verify_record(s, w, ++s->received);
}

static void request_next_page(struct fleet_device *dev)
{
	struct sync_run *s = dev->fleet->arg;

	if (s->requested >= s->inbox.messages)
		return;
	device_request_page(dev, s->requested, s->requested, PAGE_ITEMS);
	s->requested += PAGE_ITEMS;
}

static void on_reader_live(struct fleet_device *dev)
{
	unsigned i;

	for (i = 0; i < PAGES_IN_FLIGHT; i++)
		request_next_page(dev);
}

static void on_page(struct fleet_device *dev, const struct wire *w)
{
	struct sync_run *s = dev->fleet->arg;
	uint64_t at = w->u[W_ID], end = (at / PAGE_ITEMS + 1) * PAGE_ITEMS;
	struct wire_iter it;
	struct wire item;

	wire_iter_init(&it, w, W_ITEMS);
	while (wire_iter_item(&it, &item)) {
		s->received++;
		verify_record(s, &item, ++at);
	}
	if (end > s->inbox.messages)
		end = s->inbox.messages;
	if (at == w->u[W_ID] && at < end)
		s->mismatches++; /* unexpected empty page */
	else if (at < end)
		device_request_page(dev, at, at, (unsigned)(end - at)); /* hit the size limit */
	else
		request_next_page(dev);
}

static int read_inbox(struct sync_run *s, bool pages, struct err *e)
{
	uint64_t t0, t1, last = 0, progress_us;
	struct fleet_device *dev = xcalloc(1, sizeof *dev);
	struct report r;
	unsigned device = pages ? s->inbox.n - 1 : s->inbox.used;
	char *token;

	if (!pages && s->inbox.used >= s->inbox.n - 1)
		return err_set(e, ERR_CONFIG,
			       "every device has already streamed this inbox; fill a new one");
	token = issue_token(s->o, &s->inbox, device, e);
	if (!token) {
		free(dev);
		return e->code;
	}
	s->received = s->requested = s->mismatches = 0;
	free(s->seen);
	s->seen = xcalloc(s->inbox.messages, sizeof *s->seen);
	put_u64(s->fleet.nonce, s->inbox.nonce);
	if (!s->pool)
		s->pool = bench_pool(s->inbox.bytes, s->inbox.seed);
	device_init(dev, &s->fleet, s->inbox.account, s->inbox.devices[device], token, 0);
	s->fleet.on_deliver = pages ? NULL : on_deliver;
	s->fleet.on_page = on_page;
	s->fleet.on_live = pages ? on_reader_live : NULL;
	if (pages) {
		/* Start the stream at the end of the inbox, so that only pages are transferred. */
		dev->cursor = s->inbox.messages;
		dev->no_recv = true;
	}
	servers_reset_counters(&s->servers);
	t0 = progress_us = bench_now_us();
	device_connect(dev);
	while (s->received < s->inbox.messages && !s->mismatches) {
		fleet_poll(&s->fleet, 10);
		if (s->received != last) {
			last = s->received;
			progress_us = s->fleet.now_us;
		} else if (s->fleet.now_us - progress_us > s->o->stall_s * 1000000ull) {
			break;
		}
	}
	t1 = bench_now_us();
	servers_sample(&s->servers);
	if (!pages)
		s->inbox.used++;
	report_init(&r, s->o, pages ? "sync by pages" : "sync by stream");
	report_u64(&r, "inbox", s->inbox.messages);
	report_u64(&r, "body_bytes", s->inbox.bytes);
	report_real(&r, "seconds", (double)(t1 - t0) / 1e6);
	report_real(&r, "messages_per_s", (double)s->received * 1e6 / (double)(t1 - t0));
	report_environment(&r, &s->servers, s->received);
	if (s->received < s->inbox.messages || s->mismatches)
		report_fail(&r,
			    "received %" PRIu64 " of %" PRIu64 " messages, %" PRIu64
			    " of them incorrect: %s",
			    s->received, s->inbox.messages, s->mismatches,
			    s->fleet.stats.last_error);
	device_release(dev);
	free(dev);
	s->failed |= report_end(&r);
	return 0;
}

int bench_sync(const struct options *o)
{
	struct sync_run *s = xcalloc(1, sizeof *s);
	struct err e = { 0 };
	const char *only = o->only;
	int rv;

	s->o = o;
	rv = fleet_init(&s->fleet, o->gateways, o->window, &e);
	s->fleet.arg = s;
	if (!rv)
		rv = servers_open(&s->servers, o, &e);
	if (!rv && (!only || strcmp(only, "fill") == 0))
		rv = fill_inbox(s, &e);
	else if (!rv)
		rv = o->inbox_file ?
			     inbox_load(&s->inbox, o->inbox_file, &e) :
			     err_set(&e, ERR_CONFIG,
				     "--inbox-file is required; create it with --only fill");
	if (!rv && (!only || strcmp(only, "stream") == 0))
		rv = read_inbox(s, false, &e);
	if (!rv && (!only || strcmp(only, "page") == 0))
		rv = read_inbox(s, true, &e);
	if (!rv && o->inbox_file)
		rv = inbox_save(&s->inbox, o->inbox_file, &e);
	if (rv)
		fprintf(stderr, "quipu-bench: %s\n", e.msg);
	rv = rv || s->failed;
	fleet_release(&s->fleet);
	servers_close(&s->servers);
	free(s->pool);
	free(s->seen);
	free(s);
	return rv;
}
