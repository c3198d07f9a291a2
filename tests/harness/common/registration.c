/* Registers the accounts of a device pool and links their other devices. Accounts are set up
 * concurrently, each by a state machine that advances when its current operation has finished. */
#include "base/alloc.h"
#include "base/map.h"
#include "base/rand.h"
#include "client/quipu_devices.h"
#include "tests/harness/common/device_pool.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* All devices generate their keys on one thread. While they do, the requests of the others wait,
 * and must not reach their timeout even in a sanitized build. */
#define CONCURRENT_ACCOUNTS 8
#define FIRST_NUMBER 46700000000u /* numbers are +46 70 followed by seven digits */
#define NUMBERS 10000000

/* ---- Reading verification codes from the servers' SMS logs ------------------------------- */

struct sms_logs {
	char *path[SERVERS_MAX];
	long offset[SERVERS_MAX]; /* bytes already read from each log */
	unsigned n;
	struct map codes; /* phone number -> code + 1 */
};

/* Each log is in the directory of a server's admin socket. */
static void sms_open(struct sms_logs *logs, const char *admins)
{
	char *copy = xstrdup(admins), *save, *t;

	memset(logs, 0, sizeof *logs);
	map_init(&logs->codes);
	for (t = strtok_r(copy, ",", &save); t && logs->n < SERVERS_MAX;
	     t = strtok_r(NULL, ",", &save)) {
		const char *slash = strrchr(t, '/');

		logs->path[logs->n++] = xasprintf("%.*ssms.log", slash ? (int)(slash + 1 - t) : 0,
						  t);
	}
	free(copy);
}

static void sms_close(struct sms_logs *logs)
{
	while (logs->n)
		free(logs->path[--logs->n]);
	map_release(&logs->codes);
}

static void sms_read(struct sms_logs *logs, unsigned i)
{
	FILE *f = fopen(logs->path[i], "re");
	uint64_t number;
	char line[512];
	unsigned code;

	if (!f)
		return; /* this node has not sent a code yet */
	fseek(f, logs->offset[i], SEEK_SET);
	while (fgets(line, sizeof line, f) && strchr(line, '\n')) {
		if (sscanf(line, "{\"to\":\"+%" SCNu64 "\",\"code\":\"%u\"", &number, &code) == 2)
			map_put(&logs->codes, number, (void *)(uintptr_t)(code + 1));
		logs->offset[i] = ftell(f);
	}
	fclose(f);
}

static bool sms_find_code(struct sms_logs *logs, uint64_t number, char code[16])
{
	unsigned i;
	void *found;

	for (i = 0; i < logs->n && !map_get(&logs->codes, number); i++)
		sms_read(logs, i);
	found = map_get(&logs->codes, number);
	snprintf(code, 16, "%06u", (unsigned)(uintptr_t)found - 1);
	return found;
}

/* ---- Linking ----------------------------------------------------------------------------- */

struct linking {
	struct pool_device *primary, *device;
	struct quipu_op request, approve, await, accept;
	struct quipu_link approved, linked;
	char *code;
	bool requested, accepted;
};

static void read_identity(struct pool_device *dev)
{
	dev->account = quipu_account(dev->q)->id;
	dev->number = quipu_account(dev->q)->device;
}

static int link_begin(struct linking *l, struct device_pool *pool, size_t i,
		      struct pool_device *primary, struct err *e)
{
	*l = (struct linking){ .primary = primary, .device = &pool->devices[i] };
	if (pool_open_device(pool, i, e))
		return e->code;
	quipu_link_request(l->device->q, "bench", &l->code, &l->request);
	return 0;
}

/* Returns ERR_AGAIN while linking is in progress. */
static int link_advance(struct linking *l, struct err *e)
{
	if (pool_check(l->request.error.code, &l->request.error, e) ||
	    pool_check(l->approve.error.code, &l->approve.error, e) ||
	    pool_check(l->accept.error.code, &l->accept.error, e) ||
	    pool_check(l->await.error.code, &l->await.error, e))
		return e->code;
	if (l->request.finished && !l->requested) {
		l->requested = true;
		quipu_link_approve(l->primary->q, l->code, &l->approved, &l->approve);
		quipu_link_await(l->device->q, &l->linked, &l->await);
		quipu_free(l->code);
		return ERR_AGAIN;
	}
	if (l->await.finished && !l->accepted) {
		l->accepted = true;
		quipu_link_accept(l->device->q, &l->linked, &l->accept);
		return ERR_AGAIN;
	}
	if (!l->approve.finished || !l->accept.finished)
		return ERR_AGAIN;
	if (strcmp(l->approved.digits, l->linked.digits) != 0)
		return err_set(e, ERR_INVALID, "cannot link: the devices show different digits");
	read_identity(l->device);
	quipu_connect(l->device->q);
	return 0;
}

int pool_link(struct device_pool *pool, size_t i, struct pool_device *primary, struct err *e)
{
	struct stall_detector stall = { 0 };
	struct linking l;
	int rv = link_begin(&l, pool, i, primary, e);

	if (rv)
		return rv;
	while ((rv = link_advance(&l, e)) == ERR_AGAIN && is_progressing(pool->o, &stall, 0)) {
		pool_poll(primary->pool, 0);
		pool_poll(pool, 1);
	}
	if (rv == ERR_AGAIN)
		rv = err_set(e, ERR_TIMEOUT, "linking timed out: %s", pool->last_error);
	/* Closing cancels the operations, which refer to `l`. */
	if (rv) {
		pool_close_device(pool, i);
		pool_close_device(primary->pool, (size_t)(primary - primary->pool->devices));
	}
	return rv;
}

/* ---- Registration ------------------------------------------------------------------------ */

struct signup {
	enum { SIGNUP_IDLE, SIGNUP_VERIFYING, SIGNUP_REGISTERING, SIGNUP_LINKING } state;
	uint64_t number;
	size_t primary, next, end; /* indexes of the account's devices */
	struct quipu_op op;
	struct linking linking;
};

static int signup_begin(struct signup *s, struct device_pool *pool, struct err *e)
{
	char number[32];

	if (pool_open_device(pool, s->primary, e))
		return e->code;
	snprintf(number, sizeof number, "+%" PRIu64, s->number);
	quipu_register_start(pool->devices[s->primary].q, number, NULL, NULL, &s->op);
	s->state = SIGNUP_VERIFYING;
	return 0;
}

/* Returns ERR_AGAIN until all devices of the account are set up. */
static int signup_advance(struct signup *s, struct device_pool *pool, struct sms_logs *sms,
			  struct err *e)
{
	struct pool_device *primary = &pool->devices[s->primary];
	char code[16];
	int rv;

	if (!s->op.finished)
		return ERR_AGAIN;
	if (pool_check(s->op.error.code, &s->op.error, e))
		return e->code;
	if (s->state == SIGNUP_VERIFYING) {
		if (sms_find_code(sms, s->number, code)) {
			s->op = (struct quipu_op){ 0 };
			quipu_register_finish(primary->q, code, NULL, "bench", &s->op);
			s->state = SIGNUP_REGISTERING;
		}
		return ERR_AGAIN;
	}
	if (s->state == SIGNUP_REGISTERING) {
		read_identity(primary);
		quipu_connect(primary->q);
	} else if ((rv = link_advance(&s->linking, e))) {
		return rv;
	}
	if (s->next == s->end)
		return 0;
	s->state = SIGNUP_LINKING;
	rv = link_begin(&s->linking, pool, s->next++, primary, e);
	return rv ? rv : ERR_AGAIN;
}

struct registration {
	struct device_pool *pool;
	const uint8_t *devices;
	size_t accounts, started, done, next_device;
	uint64_t first_number;
	struct sms_logs sms;
	struct signup signups[CONCURRENT_ACCOUNTS];
};

static int advance_slot(struct registration *r, struct signup *s, struct err *e)
{
	int rv;

	if (s->state == SIGNUP_IDLE && r->started == r->accounts)
		return 0;
	if (s->state == SIGNUP_IDLE) {
		*s = (struct signup){
			.number = FIRST_NUMBER + (r->first_number + r->started) % NUMBERS,
			.primary = r->next_device,
			.next = r->next_device + 1,
			.end = r->next_device + (r->devices ? r->devices[r->started] : 1),
		};
		r->started++;
		r->next_device = s->end;
		return signup_begin(s, r->pool, e);
	}
	rv = signup_advance(s, r->pool, &r->sms, e);
	if (!rv) {
		s->state = SIGNUP_IDLE;
		r->done++;
	}
	return rv == ERR_AGAIN ? 0 : rv;
}

int pool_register(struct device_pool *pool, const uint8_t *devices, size_t accounts, struct err *e)
{
	struct registration *r = xcalloc(1, sizeof *r);
	struct stall_detector stall = { 0 };
	uint64_t logged_us = bench_now_us();
	size_t i, most_online = 0;
	int rv = 0;

	r->pool = pool;
	r->devices = devices;
	r->accounts = accounts;
	r->first_number = rand_below(&rand_real, NUMBERS);
	sms_open(&r->sms, pool->o->admins);
	while (!rv && (r->done < accounts || pool->online < r->next_device)) {
		pool_poll(pool, 2);
		for (i = 0; i < CONCURRENT_ACCOUNTS && !rv; i++)
			rv = advance_slot(r, &r->signups[i], e);
		most_online = pool->online > most_online ? pool->online : most_online;
		if (!rv && !is_progressing(pool->o, &stall, r->done + most_online))
			rv = err_set(
				e, ERR_TIMEOUT,
				"only %zu of %zu accounts were registered, and %zu devices are "
				"online; the servers need registration.provider = log: %s",
				r->done, accounts, pool->online, pool->last_error);
		if (bench_now_us() - logged_us > 2000000) {
			logged_us = bench_now_us();
			log_progress(pool->o, "registered %zu of %zu accounts; %zu devices online",
				     r->done, accounts, pool->online);
		}
	}
	/* Closing cancels the operations, which refer to `r`. */
	for (i = 0; rv && i < pool->n; i++)
		pool_close_device(pool, i);
	sms_close(&r->sms);
	free(r);
	return rv;
}
