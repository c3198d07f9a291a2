/* The direct message workload. Creates the accounts and devices of all workloads, makes each
 * device send messages and fetch history at random, and erases one account. */
#include "base/alloc.h"
#include "base/assert.h"
#include "consensus/fsm/policy.h"
#include "services/contact/contact.h"
#include "tests/lib/operation.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define SETUP_TIMEOUT_US 30000000

/* ---- accounts and devices -------------------------------------------------------- */

struct command_outcome {
	bool done;
	int status;
	struct result res;
};

static void on_command_done(struct router_call *c, int status, const struct fsm_result *res)
{
	struct command_outcome *s = c->arg;

	s->done = true;
	s->status = status;
	if (!status)
		s->res = result_kept(res);
	router_free(c->router, c);
}

/* Proposes a command through node 1 and runs the simulation until its result arrives. */
static bool run_command(struct run *r, const struct cmd *cmd, uint32_t shard, struct result *res)
{
	struct sim_cluster *w = &r->cluster;
	uint64_t end = w->sim.now_us + SETUP_TIMEOUT_US;

	while (w->sim.now_us < end && !w->failure[0]) {
		struct command_outcome s = { 0 };
		struct router_call *c = router_alloc(&w->nodes[1].route);

		c->cmd = *cmd;
		c->id = cmd->account;
		c->shard = shard;
		c->cb = on_command_done;
		c->arg = &s;
		AZ(router_propose(&w->nodes[1].route, c));
		sim_cluster_poll(w, 1);
		while (!s.done && sim_cluster_step(w))
			;
		if (!s.status) {
			*res = s.res;
			return true;
		}
	}
	return false;
}

/* Gives an account the default settings, so that group adds become invitations. */
static bool protect_account(struct run *r, uint64_t account)
{
	struct cmd cmd = OP_CMD(device_add, account);
	struct result res;

	if (!run_command(r, &cmd, ROUTER_BY_KEY, &res) || res.status)
		return false;
	cmd = OP_CMD(contact_set_settings, .caller = { account, RESPONSE_OF(device_add, res).device,
						       RESPONSE_OF(device_add, res).epoch });
	return run_command(r, &cmd, ROUTER_BY_KEY, &res) && !res.status;
}

/* Sets a retention policy in every shard. */
/* Returns true if a replica of shard 0 has the value, and every shard has received it. */
static bool has_distributed(struct run *r, enum retain_op op, uint64_t ms)
{
	for (unsigned i = 1; i <= r->cluster.cfg.nodes; i++) {
		struct node *n = r->cluster.nodes[i].node;
		struct fsm *m = n ? node_local_fsm(n, 0) : NULL;

		if (m && policy_status(m).distributed == policy_status(m).version &&
		    ms == (op == RETAIN_TTL	? fsm_ttl_ms(m) :
			   op == RETAIN_MINIMUM ? fsm_minimum_retention_ms(m) :
						  fsm_consumer_hold_ms(m)))
			return true;
	}
	return false;
}

static bool set_policy(struct run *r, enum retain_op op, uint64_t ms)
{
	struct cmd cmd = SYSTEM_CMD(RETAIN, .retain = { .op = op, .ttl_ms = ms });
	uint64_t end_us = r->cluster.sim.now_us + SETUP_TIMEOUT_US;
	struct result res;

	if (!run_command(r, &cmd, 0, &res) || res.status)
		return false;
	while (!has_distributed(r, op, ms))
		if (r->cluster.sim.now_us >= end_us || !sim_cluster_step(&r->cluster))
			return false;
	return true;
}

bool message_workload_setup(struct run *r)
{
	unsigned i, k;

	for (i = 0; i < r->p.accounts; i++) {
		struct cmd cmd;
		struct result res;

		do
			r->ids[i] = rand_u64(&r->rand) >> 1;
		while (account_index(r, r->ids[i]) != (int)i);
		cmd = OP_CMD(account_add, r->ids[i]);
		if (!run_command(r, &cmd, ROUTER_BY_KEY, &res) ||
		    (res.status && res.status != ST_EXISTS))
			return false;
		r->n_created = i + 1;
		for (k = 0; k < r->p.devices[i]; k++) {
			struct device *d;

			cmd = OP_CMD(device_add, r->ids[i]);
			if (!run_command(r, &cmd, ROUTER_BY_KEY, &res))
				return false;
			/* Each retry after an election can add a device, up to the limit. */
			if (res.status == ST_TOO_MANY_DEVICES && k > 0) {
				r->p.devices[i] = k;
				r->n_registered[i] = DEVICES_MAX;
				break;
			}
			if (res.status)
				return false;
			d = r->devices[i][k] = device_new(r, i, k + 1);
			r->n_devices++;
			d->device = RESPONSE_OF(device_add, res).device;
			d->epoch = RESPONSE_OF(device_add, res).epoch;
			r->n_registered[i] = d->device; /* device IDs are consecutive from 1 */
		}
	}
	if (r->p.groups)
		group_workload_init(r);
	for (i = 0; group_workload_account(r, i); i++) {
		struct cmd cmd;
		struct result res;

		cmd = OP_CMD(account_add, group_workload_account(r, i));
		if (!run_command(r, &cmd, ROUTER_BY_KEY, &res) ||
		    (res.status && res.status != ST_EXISTS))
			return false;
	}
	if (r->groups && !protect_account(r, group_workload_account(r, GROUP_WORKLOAD_INVITEE)))
		return false;
	if (r->groups)
		key_workload_init(r);
	/* Device IDs are consecutive, and a retried request may add an extra device. */
	for (i = 0; key_workload_account(r, i); i++) {
		struct cmd cmd;
		struct result res = { 0 };

		cmd = OP_CMD(device_add, key_workload_account(r, i));
		while (RESPONSE_OF(device_add, res).device < KEY_WORKLOAD_DEVICES)
			if (!run_command(r, &cmd, ROUTER_BY_KEY, &res) || res.status)
				return false;
	}
	if (r->p.consumers && (!set_policy(r, RETAIN_MINIMUM, r->p.minimum_ms) ||
			       !set_policy(r, RETAIN_CONSUMER_HOLD, r->p.consumer_hold_ms)))
		return false;
	return !r->p.cluster.node.retention.enabled || set_policy(r, RETAIN_TTL, r->p.ttl_ms);
}

int account_index(const struct run *r, uint64_t id)
{
	unsigned i;

	for (i = 0; i < r->p.accounts; i++)
		if (r->ids[i] == id)
			return (int)i;
	return -1;
}

struct device *device_of(struct run *r, uint64_t account, uint32_t device)
{
	int i = account_index(r, account);
	unsigned k;

	for (k = 0; i >= 0 && k < r->p.devices[i]; k++)
		if (r->devices[i][k]->device == device)
			return r->devices[i][k];
	return NULL;
}

/* ---- erasure ------------------------------------------------------------------------ */

/* An erasure may be rejected only while the shard is read-only because its disks are full. */
static void on_erased(struct router_call *c, int status, const struct fsm_result *res)
{
	struct run *r = c->arg;
	bool full = r->readonly_us &&
		    r->cluster.sim.now_us - r->readonly_us <= ROUTER_TIMEOUT_MS * 1000ull;

	if (!status && (!res->status || res->status == ST_EXISTS))
		r->erasure_acked = true;
	else if (!status && !(res->status == ST_DISK_FULL && full))
		run_fail(r, "account erasure failed with status %d", res->status);
	router_free(c->router, c);
}

static void on_erase_time(void *arg)
{
	message_workload_erase(arg);
}

/* Requests the erasure through a random node every three seconds until it succeeds. */
void message_workload_erase(struct run *r)
{
	unsigned node = 1 + (unsigned)rand_below(&r->rand, r->cluster.cfg.nodes);
	struct sim_node *sn = &r->cluster.nodes[node];
	struct router_call *c;

	if (r->erasure_acked || r->over)
		return;
	sim_after(&r->cluster.sim, -1, 3000000, on_erase_time, r);
	if (!sn->node || sn->stopping)
		return;
	c = router_alloc(&sn->route);
	if (!c)
		return;
	r->erased = r->ids[r->p.accounts - 1];
	c->cb = on_erased;
	c->arg = r;
	AZ(router_start(
		&sn->route, c,
		account_erase(&(struct account_erase_request){ .account = r->erased }, NULL)));
	sim_cluster_poll(&r->cluster, node);
}

void message_workload_start(struct run *r)
{
	unsigned i, k;

	for (i = 0; i < r->p.accounts; i++)
		for (k = 0; k < r->p.devices[i]; k++)
			device_start(r->devices[i][k]);
	if (r->p.erase_us)
		sim_after(&r->cluster.sim, -1, r->p.erase_us, on_erase_time, r);
}

void message_workload_release(struct run *r)
{
	unsigned i, k;

	for (i = 0; i < r->p.accounts; i++)
		for (k = 0; k < r->p.devices[i]; k++)
			if (r->devices[i][k])
				device_free(r->devices[i][k]);
}

/* ---- sending ------------------------------------------------------------------------ */

static uint32_t random_body_size(struct run *r)
{
	if (rand_permille(&r->rand, r->p.big_permille))
		return 16 + (uint32_t)rand_below(&r->rand, CLIENT_BODY_MAX - 16);
	return 16 + (uint32_t)rand_below(&r->rand, 200);
}

static uint8_t random_class(struct run *r)
{
	uint64_t x = rand_below(&r->rand, 20);

	return x < 16 ? 1 : x < 18 ? 2 : 3;
}

/* Fetches a random page of inbox history, which does not move the cursor. */
static void read_page(struct device *d)
{
	struct run *r = d->run;
	uint64_t at = rand_below(&r->rand, d->last_n + 2);
	bool back = at && rand_below(&r->rand, 2);
	struct err e = { 0 };
	int rv = delivery_fetch(d->client, back ? 0 : at, back ? at : 0,
				1 + (uint32_t)rand_below(&r->rand, 100), &e);

	if (rv && rv != ERR_UNAVAILABLE && rv != ERR_FULL)
		run_fail(r, "device %u.%u cannot fetch a page: %s", d->account_i, d->number, e.msg);
}

void message_workload_send(struct device *d)
{
	struct run *r = d->run;
	unsigned burst = rand_below(&r->rand, 8) ? 1 : 6;
	uint64_t mean = r->p.write_mean_us;

	if (!rand_below(&r->rand, 4))
		read_page(d);
	while (burst--) {
		struct delivery_draft dr = { 0 };
		struct buf body = BUF_INIT;
		struct err e = { 0 };
		struct sent_message *s;
		uint64_t to = r->ids[rand_below(&r->rand, r->p.accounts)], id;
		int rv;

		if (to == d->account)
			to = r->ids[(d->account_i + 1) % r->p.accounts];
		if (rand_permille(&r->rand, r->p.unknown_permille))
			to = 1 + rand_below(&r->rand, 1000); /* a nonexistent account */
		s = check_compose(&r->check, d, to, random_class(r), random_body_size(r), &body);
		dr.to = to;
		dr.cls = s->cls;
		dr.mid = s->mid;
		dr.body = body.data;
		dr.body_len = body.len;
		rv = delivery_send(d->client, &dr, &id, &e);
		buf_release(&body);
		if (rv) {
			run_fail(r, "device %u.%u cannot send: %s", d->account_i, d->number, e.msg);
			return;
		}
		check_composed(&r->check, s, id);
	}
	d->next_write_us = r->cluster.sim.now_us + mean / 2 + rand_below(&r->rand, mean);
}
