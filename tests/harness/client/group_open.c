/* `quipu-harness group-open`: measures how long a newly linked device takes to open a full group
 * with a long history.
 *
 * The part "populate" creates the group, and leaves the primary device of one founding member on
 * disk. The part "open" links a device to it, and can be repeated. Only those two devices run
 * libquipu. The other members have real device lists, and their admins sign the changes. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "client/quipu_devices.h"
#include "client/quipu_groups.h"
#include "client/runtime/runtime.h"
#include "tests/harness/common/commands.h"
#include "tests/harness/common/device_pool.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/setup.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define OTHERS (GROUPSTATE_MEMBERS_MAX - 1)
/* The first of the others, including the owner. So many can make 10,000 changes without reaching
 * the server's limit for an account. The next member comes and goes. */
#define ADMINS 191

struct history {
	struct setup_client client;
	struct user *users;
	struct setup_signer signers[OTHERS];
	struct groupstate state;
	struct groupchange change;
};

/* ---- The history ------------------------------------------------------------------------- */

static void begin_change(struct history *h, unsigned actor, enum groupchange_action action)
{
	groupstate_init_change(&h->state, &h->change, action, h->users[actor].account,
			       h->users[actor].device);
}

static void add_target(struct history *h, unsigned member)
{
	struct groupchange *c = &h->change;

	c->identities[c->n] = group_identity_of(&h->signers[member].list);
	c->targets[c->n++] = h->users[member].account;
}

static int submit(struct history *h, unsigned actor, struct err *e)
{
	return setup_change(&h->client, &h->users[actor], &h->signers[actor], &h->change, &h->state,
			    e);
}

static int compare_accounts(const void *a, const void *b)
{
	return compare_u64(&((const struct user *)a)->account, &((const struct user *)b)->account);
}

/* A member with a contact list gets the group as an invitation. */
static int create_members(const struct options *o, struct history *h, struct err *e)
{
	int rv = users_create(o, h->users, OTHERS, e);

	qsort(h->users, OTHERS, sizeof *h->users, compare_accounts);
	for (unsigned i = 0; !rv && i < OTHERS; i++) {
		rv = setup_identity(&h->client, &h->users[i], &h->signers[i], e);
		if (!rv && i > ADMINS)
			rv = setup_contact(&h->client, &h->users[i], h->users[1].account, false, e);
	}
	return rv;
}

/* The silent members block their inviter, which spares the server a copy of each change. */
static int create_group(struct history *h, struct quipu *founder, struct err *e)
{
	struct sessions_peer_info keys;
	int rv;

	begin_change(h, 0, GROUPCHANGE_CREATE);
	runtime_read_keys(founder, founder->account, &keys);
	memcpy(h->change.identities[0].fingerprint, keys.fingerprint, sizeof keys.fingerprint);
	h->change.identities[0].list_epoch = keys.epoch;
	h->change.targets[h->change.n++] = founder->account;
	rv = submit(h, 0, e);
	for (unsigned i = 1; !rv && i < OTHERS; rv = submit(h, 0, e))
		for (begin_change(h, 0, GROUPCHANGE_ADD);
		     i < OTHERS && h->change.n < GROUPCHANGE_TARGETS_MAX; i++)
			add_target(h, i);
	for (unsigned i = 1; !rv && i < ADMINS; i++) {
		begin_change(h, i - 1, GROUPCHANGE_ROLE);
		h->change.role = GROUP_ROLE_ADMIN;
		add_target(h, i);
		rv = submit(h, i - 1, e);
	}
	for (unsigned i = ADMINS + 1; !rv && i < OTHERS; i++)
		rv = setup_contact(&h->client, &h->users[i], h->users[0].account, true, e);
	return rv;
}

static int append_changes(const struct harness_options *o, struct history *h, struct err *e)
{
	static const enum groupchange_action cycle[] = { GROUPCHANGE_REMOVE, GROUPCHANGE_ADD,
							 GROUPCHANGE_TIMER };
	int rv = 0;

	for (unsigned i = 0; !rv && (h->state.epoch < o->changes || h->state.n <= OTHERS); i++) {
		begin_change(h, i % ADMINS, cycle[i % 3]);
		if (h->change.action == GROUPCHANGE_TIMER)
			h->change.number = 86400 * (i % 2);
		else
			add_target(h, ADMINS);
		rv = submit(h, i % ADMINS, e);
		if (h->state.epoch % 1000 == 0)
			log_progress(&o->common, "appended %u changes", h->state.epoch);
	}
	return rv;
}

/* ---- The devices ------------------------------------------------------------------------- */

/* Returns the epoch of the device's only group, or 0. */
static uint64_t group_epoch(struct quipu *q)
{
	struct quipu_groups *groups;
	uint64_t epoch;

	if (quipu_get_groups(q, &groups, NULL))
		return 0;
	epoch = groups->n ? groups->items[0].epoch : 0;
	quipu_free(groups);
	return epoch;
}

/* Runs both pools until the first one's device shows the epoch. Adds its CPU time to *cpu_us. */
static int await_epoch(struct device_pool *pool, struct device_pool *other, uint64_t epoch,
		       uint64_t *cpu_us, struct err *e)
{
	struct stall_detector stall = { 0 };
	uint64_t shown;

	while ((shown = group_epoch(pool->devices[0].q)) < epoch) {
		uint64_t begin_us = own_cpu_us();

		if (pool->faults || !is_progressing(pool->o, &stall, shown))
			return err_set(e, ERR_TIMEOUT,
				       "stopped after %" PRIu64 " of %" PRIu64 " changes: %s",
				       shown, epoch, pool->last_error);
		pool_poll(pool, 2);
		*cpu_us += own_cpu_us() - begin_us;
		if (other)
			pool_poll(other, 0);
	}
	return 0;
}

static int sync_device(struct device_pool *pool, struct err *e)
{
	struct quipu_op op = { 0 };

	quipu_sync(pool->devices[0].q, &op);
	return pool_wait_op(pool, 0, &op, e);
}

static int populate(const struct harness_options *o, struct device_pool *primary, struct err *e)
{
	struct history *h = xcalloc(1, sizeof *h);
	struct quipu_error error;
	uint64_t cpu_us = 0;
	bool failed;

	setup_open(&h->client, o->common.gateways, NULL);
	h->users = xcalloc(OTHERS, sizeof *h->users);
	failed = create_members(&o->common, h, e) || pool_register(primary, NULL, 1, e) ||
		 pool_check(quipu_set_contact(primary->devices[0].q, h->users[0].account, "owner",
					      &error),
			    &error, e) ||
		 sync_device(primary, e) || create_group(h, primary->devices[0].q, e) ||
		 append_changes(o, h, e) ||
		 await_epoch(primary, NULL, h->state.epoch, &cpu_us, e) || sync_device(primary, e);
	pool_close_device(primary, 0);
	users_free(h->users, OTHERS);
	setup_close(&h->client);
	free(h);
	return failed ? e->code : 0;
}

/* Returns the time of one signature check. They are much of the work, and take twice as long while
 * another thread or virtual machine shares the core. */
static double signature_us(void)
{
	const uint8_t seed[SIGN_SEED_LEN] = { 1 };
	const unsigned rounds = 2000;
	uint64_t begin_us = bench_now_us();
	uint8_t signature[SIGN_LEN];
	struct sign_key key;

	sign_key_from_seed(&key, seed);
	sign_key32(signature, seed, &key);
	for (unsigned i = 0; i < rounds; i++)
		AN(sign_verify_key32(signature, seed, key.public));
	return (double)(bench_now_us() - begin_us) / rounds;
}

/* The primary device shares the thread, and sends its history meanwhile. */
static int open_group(struct device_pool *primary, struct device_pool *linked, struct report *r,
		      struct err *e)
{
	uint64_t epoch, begin_us, cpu_us = 0;
	struct quipu_op removal = { 0 };

	if (pool_open_device(primary, 0, e) || sync_device(primary, e))
		return e->code;
	epoch = group_epoch(primary->devices[0].q);
	if (!epoch)
		return err_set(e, ERR_NOT_FOUND, "there is no group; run the part \"populate\"");
	if (pool_link(linked, 0, &primary->devices[0], e))
		return e->code;
	report_u64(r, "changes", epoch);
	report_u64(r, "changes_verified_while_linking", group_epoch(linked->devices[0].q));
	begin_us = bench_now_us();
	if (await_epoch(linked, primary, epoch + 1, &cpu_us, e))
		return e->code;
	report_real(r, "open_s", seconds_since(begin_us));
	report_real(r, "open_cpu_s", (double)cpu_us / 1e6);
	report_real(r, "signature_us", signature_us());
	quipu_remove_device(primary->devices[0].q, linked->devices[0].number, &removal);
	return pool_wait_op(primary, 0, &removal, e);
}

int bench_group_open(const struct harness_options *o)
{
	const char *only = o->common.only ? o->common.only : "", *data = o->common.data;
	char *kept = xasprintf("%s/group-open", data);
	char *fresh = xasprintf("%s/group-open-%" PRIu64, data, bench_now_us());
	struct device_pool primary = { .o = &o->common, .n = 1, .directory = kept };
	struct device_pool linked = { .o = &o->common, .n = 1, .directory = fresh };
	struct err e = { 0 };
	struct report r;

	mkdir(kept, 0700);
	mkdir(fresh, 0700);
	pool_open(&primary);
	pool_open(&linked);
	report_init(&r, &o->common, "group-open");
	report_u64(&r, "members", GROUPSTATE_MEMBERS_MAX);
	if ((strcmp(only, "open") != 0 && populate(o, &primary, &e)) ||
	    (strcmp(only, "populate") != 0 && open_group(&primary, &linked, &r, &e)))
		report_fail(&r, "%s", e.msg);
	pool_close(&linked);
	pool_close(&primary);
	free(fresh);
	free(kept);
	return report_end(&r);
}
