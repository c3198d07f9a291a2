/* The group chat workload. Several writers send to two groups, and writer 0, the admin, adds and
 * removes members. Each writer has one request at a time, and retries it through random nodes
 * until it gets a response. A new device list (workload_keys.c) changes the group epoch, so a
 * writer that is rejected for a stale epoch fetches the group state and retries.
 *
 * At the end, each inbox must hold exactly the group records that were appended while its
 * account was a member, once each and in order. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/crypto/hash.h"
#include "base/proto/group_rules.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "services/account/account_fsm.h"
#include "services/auth/auth.h"
#include "services/chat/group.h"
#include "services/keys/keys.h"
#include "tests/lib/group_signer.h"
#include "tests/lib/fsm_driver.h"
#include "tests/lib/operation.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum { WRITERS = 7, GROUPS = 2, TICK_US = 20000 };

/* OP_VOID replaces a rejected send with an empty one that uses up its sequence number. */
enum op { OP_NONE, OP_SEND, OP_VOID, OP_CHANGE, OP_FETCH_STATE, OP_AUTH };

/* This writer sends no messages. It repeatedly registers without a PIN, uses its signed-request
 * counter and replays that use. Each group promotes it once and never removes it. */
enum { REGISTRANT = WRITERS - 1 };
enum auth_step { STEP_REGISTER, STEP_SIGN, STEP_REPLAY, AUTH_STEPS };

struct writer {
	struct run *run;
	uint64_t id, seq, after[GROUPS];
	unsigned number, group, node, generation;
	enum op op, next_op; /* next_op resumes after OP_FETCH_STATE */
	bool in_flight;	     /* a request was sent to `node` and has no response yet */
	uint8_t mid[16], cls;
	struct groupstate next; /* OP_CHANGE: the state after the change */
	struct buf bytes;
	uint64_t idle_until_us;
};

/* A message or group change that a writer submitted. Member sets are bit masks of writers. */
struct submission {
	uint8_t mid[16];
	unsigned writer, group;
	unsigned members; /* for a change: the writers that must receive it */
	unsigned after;	  /* for a change: the members afterwards */
	bool change, acked, found;
	uint64_t offset, lamport;
};

struct group_workload {
	struct writer writers[WRITERS];
	struct groupstate states[GROUPS];
	unsigned lists[GROUPS][WRITERS];	/* device list records found in the group's log */
	unsigned admissions[GROUPS][WRITERS];	/* found in the group's log */
	unsigned missed_lists[GROUPS][WRITERS]; /* notices with which admissions were answered */
	unsigned auth_steps;			/* completed by REGISTRANT */
	bool promoted[GROUPS], must_be_demoted[GROUPS];
	bool listed; /* REGISTRANT has published the list with which groups admit it */
	uint64_t ids[GROUPS];
	struct map submissions;
	uint64_t n_submissions;
};

static unsigned members_of(const struct group_workload *c, const struct groupstate *s)
{
	unsigned i, bits = 0;

	for (i = 0; i < WRITERS; i++)
		if (groupstate_role(s, c->writers[i].id))
			bits |= 1u << i;
	return bits;
}

static struct submission *find_submission(const struct group_workload *c, const uint8_t mid[16])
{
	struct submission *s = map_get(&c->submissions, get_u64(mid));

	return s && !memcmp(s->mid, mid, 16) ? s : NULL;
}

static struct submission *add_submission(struct group_workload *c, const struct writer *w)
{
	struct submission *s = xcalloc(1, sizeof *s);

	memcpy(s->mid, w->mid, 16);
	s->writer = w->number;
	s->group = w->group;
	c->n_submissions++;
	AZ(map_put(&c->submissions, get_u64(w->mid), s));
	return s;
}

/* ---- requests --------------------------------------------------------------------- */

static uint64_t group_id(const struct run *r, unsigned g)
{
	return r->groups->ids[g];
}

static void begin_send(struct group_workload *c, struct writer *w)
{
	w->op = OP_SEND;
	w->seq++;
	w->cls = 1;
	put_u64(w->mid, CHAT_GROUP_BIT | (c->n_submissions + 1));
	put_u64(w->mid + 8, w->id);
	add_submission(c, w);
}

/* Creates the group, or else picks a writer and adds it if absent or removes it if present. */
static void begin_change(struct group_workload *c, struct writer *w)
{
	struct run *r = w->run;
	struct groupstate *s = &c->states[w->group];
	unsigned target_i = s->group && !c->promoted[w->group] && rand_below(&r->rand, 2) ?
				    REGISTRANT :
				    1 + (unsigned)rand_below(&r->rand, REGISTRANT - 1);
	uint64_t target = c->writers[target_i].id;
	const struct sign_key key = group_signer_key(w->id);
	struct groupchange gc;
	struct submission *submission;

	groupstate_init_change(s, &gc,
			       !s->group		  ? GROUPCHANGE_CREATE :
			       groupstate_role(s, target) ? GROUPCHANGE_REMOVE :
							    GROUPCHANGE_ADD,
			       w->id, 1);
	if (target_i == REGISTRANT && gc.action == GROUPCHANGE_REMOVE &&
	    groupstate_unapproved(s, target)) {
		gc.action = GROUPCHANGE_APPROVE;
	} else if (target_i == REGISTRANT && gc.action == GROUPCHANGE_REMOVE) {
		gc.action = GROUPCHANGE_ROLE;
		gc.role = GROUP_ROLE_ADMIN;
	}
	gc.group = group_id(r, w->group);
	gc.n = 1;
	gc.targets[0] = target;
	if (!s->group)
		put_u64(gc.previous, r->p.cluster.seed * GROUPS + w->group);
	group_signer_sign(&gc, NULL);
	/* The key workload publishes further lists for this account. */
	gc.list.epoch = UINT32_MAX;
	gc.list.previous[0] = 1;
	devlist_sign(&gc.list, &key);
	groupchange_sign(&gc, &key, NULL);
	buf_clear(&w->bytes);
	groupchange_encode(&w->bytes, &gc);
	w->op = OP_CHANGE;
	w->next = *s;
	AZ(groupstate_apply(&w->next, &gc));
	memcpy(w->mid, gc.hash, 16);
	submission = add_submission(c, w);
	submission->change = true;
	submission->after = members_of(c, &w->next);
	submission->members = submission->after | members_of(c, s);
}

/* Returns whether node 1 has applied the account's membership in the account's shard. */
static bool membership_applied(struct run *r, uint64_t account, uint64_t group)
{
	uint64_t groups[CHAT_GROUPS_MAX];
	struct node *n = r->cluster.nodes[1].node;
	uint32_t shard = n ? node_shard_of(n, account) : 0;
	unsigned i;

	if (!n || !run_replica_healthy(r, 1, shard))
		return false;
	for (i = chat_account_groups(&node_shard(n, shard)->fsm, account, groups); i--;)
		if (groups[i] == group)
			return true;
	return false;
}

static void begin_auth(struct group_workload *c, struct writer *w)
{
	bool registers_again = c->auth_steps && c->auth_steps % AUTH_STEPS == STEP_REGISTER;

	/* A registration undoes the approval that a promotion needs. */
	if (registers_again && !memchr(c->promoted, true, GROUPS) &&
	    rand_below(&w->run->rand, 1000))
		return;
	for (unsigned g = 0; registers_again && g < GROUPS; g++)
		if (c->promoted[g] && membership_applied(w->run, w->id, group_id(w->run, g)))
			c->must_be_demoted[g] = true;
	w->op = OP_AUTH;
}

static struct cmd publication_cmd(const struct devlist *l, struct buf *out)
{
	struct buf b = BUF_INIT;
	struct cmd cmd;

	devlist_encode(&b, l);
	cmd = OP_CMD_IN(out, keys_store_list, l->account, 1, .list = buf_bytes(&b));
	buf_release(&b);
	return cmd;
}

static struct cmd auth_step_cmd(const struct group_workload *c, uint64_t account, struct buf *out)
{
	const struct devlist l = group_signer_list(account);
	uint32_t round = c->auth_steps / AUTH_STEPS + 1;
	struct auth_register_request registration = { account, .generation = round,
						      .refresh_hash = { 1 } };
	struct auth_count_signed_request use = { { account, round, DEVICE_FIRST_EPOCH },
						 .attempt_id = c->auth_steps };

	if (c->auth_steps && !c->listed)
		return publication_cmd(&l, out);
	memcpy(registration.identity, l.aik, sizeof l.aik);
	memcpy(registration.auth_key, l.aik, sizeof l.aik);
	if (c->auth_steps % AUTH_STEPS == STEP_REGISTER)
		return operation_cmd(auth_register(&registration, NULL), out);
	return operation_cmd(auth_count_signed(&use, NULL), out);
}

static void begin_op(struct group_workload *c, struct writer *w)
{
	struct run *r = w->run;

	w->group = (unsigned)rand_below(&r->rand, GROUPS);
	if (w->number == REGISTRANT)
		begin_auth(c, w);
	else if (w->number == 0 && (!c->states[w->group].group || !rand_below(&r->rand, 6)))
		begin_change(c, w);
	else if (c->states[w->group].group)
		begin_send(c, w);
}

static void finish_op(struct writer *w)
{
	struct run *r = w->run;

	w->op = OP_NONE;
	w->idle_until_us = r->cluster.sim.now_us + rand_below(&r->rand, r->p.write_mean_us);
}

/* Handles a rejection: refreshes a stale epoch, or voids the send of a non-member. */
static void handle_rejection(struct group_workload *c, struct writer *w, int status)
{
	if (status == ST_GROUP_EPOCH) {
		w->next_op = w->op;
		if (w->op == OP_CHANGE) { /* abandon the change */
			free(map_del(&c->submissions, get_u64(w->mid)));
			w->next_op = OP_NONE;
		}
		w->op = OP_FETCH_STATE;
		return;
	}
	if (status == ST_NOT_MEMBER) {
		w->op = OP_VOID;
		w->cls = 0;
		return;
	}
	run_fail(w->run, "a request of writer %u to group %u was rejected: %s", w->number, w->group,
		 status_problem(status));
}

/* Ignores a rejection of the query. The retried send of a non-member is rejected as well. */
static void on_state(struct router_call *call, int status, const struct fsm_result *res)
{
	struct writer *w = call->arg;
	struct groupstate *s = &w->run->groups->states[w->group], now;
	struct bytes state = chat_get_group_decode(status, res).state;
	struct err e;

	router_free(call->router, call);
	w->in_flight = false;
	if (status)
		return;
	if (!res->status && groupstate_decode(&now, state.data, state.len, &e))
		run_fail(w->run, "the state of group %u is malformed: %s", w->group, e.msg);
	else if (!res->status && now.epoch > s->epoch)
		*s = now;
	w->op = w->next_op;
}

static void on_response(struct router_call *call, int status, const struct fsm_result *res)
{
	struct writer *w = call->arg;
	struct group_workload *c = w->run->groups;
	struct submission *s = find_submission(c, w->mid);
	struct send_result sent = send_result_decode(status, res); /* unused for OP_CHANGE */

	router_free(call->router, call);
	w->in_flight = false;
	if (status || res->status == ST_DISK_FULL || res->status == ST_GROUP_BUSY ||
	    res->status == ST_GROUP_RESERVED || res->status == ST_RATE)
		return;
	if (res->status) {
		handle_rejection(c, w, res->status);
		return;
	}
	if (w->op == OP_CHANGE &&
	    groupstate_role(&w->next, c->writers[REGISTRANT].id) == GROUP_ROLE_ADMIN)
		c->promoted[w->group] = true;
	if (w->op == OP_CHANGE)
		c->states[w->group] = w->next;
	else
		w->after[w->group] = w->seq;
	/* If the voided send was appended after all, the response repeats its ack. A duplicate of
	 * the void itself has no record number. */
	s->acked = w->op != OP_VOID || (sent.dup && sent.n);
	if (w->op != OP_CHANGE) {
		s->offset = sent.offset;
		s->lamport = sent.lamport;
	}
	w->run->check.workload_responses += s->acked;
	finish_op(w);
}

static void on_auth_result(struct router_call *call, int status, const struct fsm_result *res)
{
	struct writer *w = call->arg;
	struct run *r = w->run;
	bool replay = r->groups->auth_steps % AUTH_STEPS == STEP_REPLAY;

	router_free(call->router, call);
	w->in_flight = false;
	if (status || res->status == ST_DISK_FULL)
		return;
	if (res->status != (replay ? ST_CHANGED : ST_OK))
		run_fail(r, "authentication step %u returned %s", r->groups->auth_steps,
			 status_problem(res->status));
	r->coverage.seen[COVER_REPLAY] += replay;
	if (r->groups->auth_steps && !r->groups->listed)
		r->groups->listed = true;
	else
		r->groups->auth_steps++;
	finish_op(w);
	/* Each registration changes the group epoch; leave the others time to write. */
	w->idle_until_us += r->p.write_mean_us;
}

static void send_request(struct group_workload *c, struct writer *w, struct sim_node *sn)
{
	static const uint8_t body[700] = "to all";
	uint64_t group = group_id(w->run, w->group);
	struct cmd_send s = { .to = group,
			      .from = w->id,
			      .device = 1,
			      .cls = w->cls,
			      .flags = w->cls ? CHAT_FLAG_ACCEPT : 0,
			      .seq = w->seq,
			      .after = w->after[w->group] };
	struct router_call *call = router_alloc(&sn->route);
	struct buf b = BUF_INIT;

	if (!call)
		return;
	call->id = group;
	call->arg = w;
	w->in_flight = true;
	w->node = sn->id;
	w->generation = sn->generation;
	if (w->op == OP_FETCH_STATE) {
		struct chat_get_group_request req = { group, w->id };

		call->cb = on_state;
		AZ(router_start(&sn->route, call, chat_get_group(&req, NULL)));
		sim_cluster_poll(&w->run->cluster, sn->id);
		return;
	}
	memcpy(s.mid, w->mid, 16);
	s.body = body;
	s.body_len = w->cls ? 16 + (uint32_t)(w->seq * 37 % (sizeof body - 16)) : 0;
	if (w->op == OP_AUTH) {
		call->id = w->id;
		call->cmd = auth_step_cmd(c, w->id, &b);
	} else if (w->op == OP_CHANGE) {
		call->cmd = OP_CMD_IN(&b, chat_change_group, group, buf_bytes(&w->bytes), 0);
	} else {
		s.group_epoch = c->states[w->group].epoch;
		call->cmd = (struct cmd){ .type = CMD_SEND, .send = s };
	}
	AZ(router_append_body(&sn->route, call, b.data, b.len));
	buf_release(&b);
	call->cmd.bytes = call->body.data;
	call->cb = w->op == OP_AUTH ? on_auth_result : on_response;
	AZ(router_propose(&sn->route, call));
	sim_cluster_poll(&w->run->cluster, sn->id);
}

static void on_tick(void *arg)
{
	struct run *r = arg;
	struct group_workload *c = r->groups;
	unsigned i;

	if (r->over)
		return;
	for (i = 0; i < WRITERS; i++) {
		struct writer *w = &c->writers[i];
		struct sim_node *sn = &r->cluster.nodes[w->node];

		if (w->in_flight && sn->node && sn->generation == w->generation)
			continue;
		w->in_flight = false;
		if (w->op == OP_NONE && !r->quiet && r->cluster.sim.now_us >= w->idle_until_us)
			begin_op(c, w);
		sn = &r->cluster.nodes[1 + rand_below(&r->rand, r->cluster.cfg.nodes)];
		if (w->op != OP_NONE && sn->node && !sn->stopping)
			send_request(c, w, sn);
	}
	sim_after(&r->cluster.sim, -1, TICK_US, on_tick, r);
}

/* ---- workload interface ----------------------------------------------------------- */

uint64_t group_workload_account(const struct run *r, unsigned i)
{
	return r->groups && i < WRITERS ? r->groups->writers[i].id : 0;
}

void group_workload_init(struct run *r)
{
	struct group_workload *c = r->groups = xcalloc(1, sizeof *c);
	unsigned i;

	map_init(&c->submissions);
	for (i = 0; i < WRITERS; i++) {
		c->writers[i].run = r;
		c->writers[i].number = i;
		c->writers[i].id = 1 + (xxh3(&r->p.cluster.seed, 8) >> 8 << 4) + i;
	}
	for (unsigned g = 0; g < GROUPS; g++)
		c->ids[g] = group_signer_id(group_workload_account(r, 0),
					    r->p.cluster.seed * GROUPS + g);
}

void group_workload_start(struct run *r)
{
	if (r->groups)
		sim_after(&r->cluster.sim, -1, TICK_US, on_tick, r);
}

void group_workload_release(struct run *r)
{
	struct group_workload *c = r->groups;
	unsigned i;

	if (!c)
		return;
	for (i = 0; i < WRITERS; i++)
		buf_release(&c->writers[i].bytes);
	MAP_FOREACH(slot, &c->submissions)
		free(slot->val);
	map_release(&c->submissions);
	free(c);
}

bool group_workload_converged(struct run *r)
{
	struct node *n = r->cluster.nodes[1].node;
	uint64_t progress, end;
	uint32_t i;

	for (i = 0; r->groups && i < WRITERS; i++)
		if (r->groups->writers[i].op != OP_NONE)
			return false;
	for (i = 0; i < node_shard_count(n); i++)
		if (run_replica_healthy(r, 1, i) &&
		    chat_fanout_pending(&node_shard(n, i)->fsm, &progress, &end))
			return false;
	return true;
}

bool group_workload_owns(const struct run *r, const struct record_info *k)
{
	unsigned i;

	for (i = 0; r->groups && i < WRITERS; i++)
		if (k->key == r->groups->writers[i].id)
			return true;
	return chat_is_group(k->key);
}

/* ---- final checks ----------------------------------------------------------------- */

/* Returns WRITERS if the account is no writer. */
static unsigned writer_index(const struct group_workload *c, uint64_t account)
{
	unsigned i = 0;

	while (i < WRITERS && c->writers[i].id != account)
		i++;
	return i;
}

/* An admission names list 1 of another identity than the key workload's. If the member has a later
 * list, its shard sends a notice to that group alone, once for each admission. */
static void check_missed_list(struct run *r, const struct record_info *k, unsigned g)
{
	struct group_workload *c = r->groups;
	unsigned i = writer_index(c, k->key);

	if (i < WRITERS && k->kind == RECORD_DIRECTORY && !k->n &&
	    get_u64(k->mid) == group_id(r, g) && ++c->missed_lists[g][i] > c->admissions[g][i])
		run_fail(r, "shard %u offset %" PRIu64 ": the notice follows no admission",
			 k->shard, k->offset);
}

static bool count_list(struct run *r, const struct record_info *k)
{
	unsigned g = k->key == group_id(r, 0) ? 0 : 1, i = writer_index(r->groups, k->sender);

	r->coverage.seen[COVER_GROUP_DEVICE_CHANGE]++;
	if (i < WRITERS)
		r->groups->lists[g][i]++;
	else
		run_fail(r, "shard %u offset %" PRIu64 ": unexpected device list record", k->shard,
			 k->offset);
	return i < WRITERS;
}

/* Each list, dropped device, registration and missed list appends at most one record. Only the
 * totals can be compared, because a record's timestamp may be lower than that of its notice. */
static void check_list_count(struct run *r, unsigned g, unsigned i)
{
	const struct group_workload *c = r->groups;
	unsigned registrations = (c->auth_steps + AUTH_STEPS - 1) / AUTH_STEPS;
	unsigned notices = c->missed_lists[g][i] +
			   (i == REGISTRANT ? registrations + c->listed :
					      key_workload_notice_count(r, c->writers[i].id));

	if (c->lists[g][i] > notices)
		run_fail(r, "group %u has %u device list records of writer %u for %u notices", g,
			 c->lists[g][i], i, notices);
}

/* Checks that a record in the group's shard was submitted, is unique and is at its acked
 * position. Updates *members and returns the writers that must receive the record. */
static unsigned check_group_record(struct run *r, const struct record_info *k, unsigned *members)
{
	struct submission *s = find_submission(r->groups, k->mid);

	/* The shard itself appends a record when a member's device list changes. */
	if (!s && k->kind == RECORD_DIRECTORY && !k->device)
		return count_list(r, k) ? *members : 0;
	if (!s || k->sender != r->groups->writers[s->writer].id ||
	    k->key != group_id(r, s->group)) {
		run_fail(r, "shard %u offset %" PRIu64 ": the group record was never submitted",
			 k->shard, k->offset);
		return 0;
	}
	if (s->found)
		run_fail(r, "shard %u offset %" PRIu64 ": duplicate group record", k->shard,
			 k->offset);
	s->found = true;
	if (s->acked && !s->change && (s->offset != k->offset || s->lamport != k->lamport))
		run_fail(r, "shard %u offset %" PRIu64 " differs from the acked position", k->shard,
			 k->offset);
	if (!s->change)
		return *members;
	for (unsigned i = 0; i < WRITERS; i++)
		r->groups->admissions[s->group][i] += (s->after & ~*members) >> i & 1;
	*members = s->after;
	return s->members;
}

/* Checks that the next record from this group in writer i's inbox is a copy of `source` if and
 * only if `expected` is true. The copy may be missing while an invitation is `pending`. at[i] is
 * the position in the merged history `h` up to which records have been matched. */
static void check_inbox(struct run *r, const struct history *h, unsigned i,
			const struct record_info *source, bool expected, bool pending,
			size_t at[WRITERS])
{
	uint64_t id = r->groups->writers[i].id;
	size_t k;

	/* Skip the records of the other group, because groups are not ordered among each other. */
	for (k = at[i]; k < h->n; k++)
		if (h->v[k].key == id && h->v[k].source_lamport &&
		    r->history[h->v[k].source_shard].v[h->v[k].source_offset].key == source->key)
			break;
	if (expected && pending && (k == h->n || h->v[k].source_lamport > source->lamport)) {
		r->coverage.seen[COVER_INVITATION_DROP]++;
		return;
	}
	if (expected &&
	    (k == h->n || h->v[k].source_offset != source->offset ||
	     h->v[k].source_lamport != source->lamport || memcmp(h->v[k].mid, source->mid, 16))) {
		r->check.lost++;
		run_fail(r, "member %u did not receive offset %" PRIu64 " of shard %u in order", i,
			 source->offset, source->shard);
	} else if (expected) {
		at[i] = k + 1;
	} else if (k < h->n && h->v[k].source_lamport <= source->lamport) {
		run_fail(r,
			 "writer %u received offset %" PRIu64
			 " of shard %u while it was not a member",
			 i, h->v[k].source_offset, h->v[k].source_shard);
	}
}

static void check_group(struct run *r, const struct history *h, unsigned g)
{
	uint64_t id = group_id(r, g);
	size_t at[WRITERS] = { 0 }, k;
	unsigned members = 0, recipients, i;
	bool accepted = false; /* the invitee has written since it was added */
	uint64_t n = 0;

	for (k = 0; k < h->n; k++) {
		check_missed_list(r, &h->v[k], g);
		if (h->v[k].key != id || !h->v[k].n)
			continue;
		if (h->v[k].n != ++n)
			run_fail(r, "group %u has record number %" PRIu64 " instead of %" PRIu64, g,
				 h->v[k].n, n);
		recipients = check_group_record(r, &h->v[k], &members);
		accepted |= h->v[k].sender == group_workload_account(r, GROUP_WORKLOAD_INVITEE);
		for (i = 0; i < WRITERS; i++)
			check_inbox(r, h, i, &h->v[k], recipients >> i & 1,
				    i == REGISTRANT || (i == GROUP_WORKLOAD_INVITEE && !accepted),
				    at);
		accepted = accepted && members >> GROUP_WORKLOAD_INVITEE & 1;
	}
	for (i = 0; i < WRITERS; i++) {
		struct record_info none = { .key = id, .lamport = UINT64_MAX };

		check_inbox(r, h, i, &none, false, false, at);
		check_list_count(r, g, i);
	}
}

static void check_demotion(struct run *r, unsigned g)
{
	uint64_t account = r->groups->writers[REGISTRANT].id;
	struct node *n = r->cluster.nodes[1].node;
	uint32_t shard = node_shard_of(n, group_id(r, g));

	struct groupstate s;
	struct bytes state;
	struct err e;

	if (!r->groups->must_be_demoted[g] || !run_replica_healthy(r, 1, shard))
		return;
	state = READ(&node_shard(n, shard)->fsm, chat_get_group, group_id(r, g), account).state;
	if (groupstate_decode(&s, state.data, state.len, &e) ||
	    groupstate_role(&s, account) != GROUP_ROLE_MEMBER)
		run_fail(r, "the re-registered admin of group %u is not a plain member", g);
	r->coverage.seen[COVER_DEMOTED]++;
}

void group_workload_check_end(struct run *r)
{
	struct history all;
	unsigned g;

	if (!r->groups)
		return;
	all = history_merged(r);
	for (g = 0; g < GROUPS; g++) {
		check_group(r, &all, g);
		check_demotion(r, g);
	}
	free(all.v);
	MAP_FOREACH(slot, &r->groups->submissions) {
		struct submission *s = slot->val;

		if (s->acked && !s->found) {
			r->check.lost++;
			run_fail(r, "an acked group record of writer %u is lost", s->writer);
		}
	}
}
