/* People in chat groups.  They write by way of whatever node is up, each one thing at a
 * time, until it is answered.  One of them, the owner, lets others in and puts them out.
 * Some have devices, and list others (workload_keys.c): then the group has another epoch, and
 * who is refused for that looks again.
 *
 * In the end each one's inbox must have, of each group, what was appended in the group's
 * home while he was in it: once, in that order, and nothing behind his leaving. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/proto/group_rules.h"
#include "base/crypto/hash.h"
#include "base/slot.h"
#include "services/account/auth.h"
#include "services/chat/chat_fsm.h"
#include "services/chat/group.h"
#include "consensus/node_core.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum { WRITERS = 7, GROUPS = 2, TICK_US = 20000 };

enum doing { IDLE, SENDS, VOIDS, CHANGES, LOOKS, AUTHENTICATES };

/* This writer sends no messages. It repeatedly registers without a PIN, uses its signed-request
 * counter and replays that use. Each group promotes it once and never removes it. */
enum { REGISTRANT = WRITERS - 1 };
enum auth_step { STEP_REGISTER, STEP_SIGN, STEP_REPLAY, AUTH_STEPS };

struct writer {
	struct run *run;
	uint64_t id, seq, after[GROUPS];
	unsigned number, group, node, life;
	enum doing doing, then; /* LOOKS: and goes on with it */
	bool asked;		/* and no answer yet, unless that node died */
	uint8_t mid[16], cls;
	struct groupstate next; /* CHANGES: what the group will be */
	struct buf bytes;
	uint64_t idle_until_us;
};

/* What somebody wrote, by its mid. */
struct said {
	uint8_t mid[16];
	unsigned writer, group, members; /* members: bits; of a change: who hears of it */
	unsigned after;			 /* of a change: who is in it then */
	bool change, acked, found;
	uint64_t offset, lamport;
};

struct chats {
	struct writer writers[WRITERS];
	struct groupstate groups[GROUPS];
	unsigned lists[GROUPS][WRITERS]; /* that the group was told of */
	unsigned auth_steps;		 /* completed by REGISTRANT */
	bool promoted[GROUPS], must_be_demoted[GROUPS];
	struct sign_key key;
	struct map said;
	uint64_t n_said;
};

static unsigned members_of(const struct chats *c, const struct groupstate *s)
{
	unsigned i, bits = 0;

	for (i = 0; i < WRITERS; i++)
		if (groupstate_role(s, c->writers[i].id))
			bits |= 1u << i;
	return bits;
}

static struct said *said_of(const struct chats *c, const uint8_t mid[16])
{
	struct said *s = map_get(&c->said, get_u64(mid));

	return s && !memcmp(s->mid, mid, 16) ? s : NULL;
}

static struct said *said_new(struct chats *c, const struct writer *w)
{
	struct said *s = xcalloc(1, sizeof *s);

	memcpy(s->mid, w->mid, 16);
	s->writer = w->number;
	s->group = w->group;
	c->n_said++;
	AZ(map_put(&c->said, get_u64(w->mid), s));
	return s;
}

/* ---- writing ---------------------------------------------------------------------- */

static uint64_t group_id(const struct run *r, unsigned g)
{
	return CHAT_GROUP_BIT | (xxh3(&r->p.world.seed, 8) >> 8 << 4) | (g + 1);
}

static void begin_send(struct chats *c, struct writer *w)
{
	w->doing = SENDS;
	w->seq++;
	w->cls = 1;
	put_u64(w->mid, CHAT_GROUP_BIT | (c->n_said + 1));
	put_u64(w->mid + 8, w->id);
	said_new(c, w);
}

/* In, or out: whoever is meant. */
static void begin_change(struct chats *c, struct writer *w)
{
	struct run *r = w->run;
	struct groupstate *s = &c->groups[w->group];
	unsigned who = s->group && !c->promoted[w->group] && rand_below(&r->rand, 2) ?
			       REGISTRANT :
			       1 + (unsigned)rand_below(&r->rand, REGISTRANT - 1);
	uint64_t target = c->writers[who].id;
	struct groupchange gc;
	struct said *said;

	groupstate_init_change(s, &gc,
			       !s->group		  ? GROUPCHANGE_CREATE :
			       groupstate_role(s, target) ? GROUPCHANGE_REMOVE :
							    GROUPCHANGE_ADD,
			       w->id, 1);
	if (who == REGISTRANT && gc.action == GROUPCHANGE_REMOVE) {
		gc.action = GROUPCHANGE_ROLE;
		gc.role = GROUP_ROLE_ADMIN;
	}
	gc.group = group_id(r, w->group);
	gc.n = 1;
	gc.targets[0] = target;
	groupchange_sign(&gc, &c->key, NULL);
	buf_clear(&w->bytes);
	groupchange_encode(&w->bytes, &gc);
	w->doing = CHANGES;
	w->next = *s;
	AZ(groupstate_apply(&w->next, &gc));
	memcpy(w->mid, gc.hash, 16);
	said = said_new(c, w);
	said->change = true;
	said->after = members_of(c, &w->next);
	said->members = said->after | members_of(c, s);
}

/* Returns whether node 1 has applied the account's membership in the account's shard. */
static bool membership_has_arrived(struct run *r, uint64_t account, uint64_t group)
{
	uint32_t shard = (uint32_t)(slot_of_key(account) % r->p.world.node.shards);
	uint64_t groups[CHAT_GROUPS_MAX];
	struct node *n = r->world.nodes[1].node;
	unsigned i;

	if (!n || !run_sound(r, 1, shard))
		return false;
	for (i = chat_account_groups(&node_shard(n, shard)->fsm, account, groups); i--;)
		if (groups[i] == group)
			return true;
	return false;
}

static void begin_auth(struct chats *c, struct writer *w)
{
	struct auth_cmd a = { .op = AUTH_SIGNED, .m = c->auth_steps };
	unsigned g;

	if (c->auth_steps % AUTH_STEPS == STEP_REGISTER)
		a = (struct auth_cmd){ .op = AUTH_REGISTER,
				       .key = { 1 },
				       .refresh = { 1 },
				       .n = c->auth_steps / AUTH_STEPS + 1 };
	for (g = 0; a.n > 1 && g < GROUPS; g++)
		if (c->promoted[g] && membership_has_arrived(w->run, w->id, group_id(w->run, g)))
			c->must_be_demoted[g] = true;
	buf_clear(&w->bytes);
	auth_encode(&w->bytes, &a);
	w->doing = AUTHENTICATES;
}

static void begin(struct chats *c, struct writer *w)
{
	struct run *r = w->run;

	w->group = (unsigned)rand_below(&r->rand, GROUPS);
	if (w->number == REGISTRANT)
		begin_auth(c, w);
	else if (w->number == 0 && (!c->groups[w->group].group || !rand_below(&r->rand, 6)))
		begin_change(c, w);
	else if (c->groups[w->group].group)
		begin_send(c, w);
}

static void finished(struct writer *w)
{
	struct run *r = w->run;

	w->doing = IDLE;
	w->idle_until_us = r->world.sim.now_us + rand_below(&r->rand, r->p.write_mean_us);
}

/* Refused for good reason: with what is known now, or its number is taken away. */
static void refused(struct chats *c, struct writer *w, int status)
{
	if (status == ST_GROUP_EPOCH) {
		w->then = w->doing;
		if (w->doing == CHANGES) { /* it will never be made */
			free(map_del(&c->said, get_u64(w->mid)));
			w->then = IDLE;
		}
		w->doing = LOOKS;
		return;
	}
	if (status == ST_NOT_MEMBER) {
		w->doing = VOIDS;
		w->cls = 0;
		return;
	}
	run_fail(w->run, "writer %u of group %u was refused: %s", w->number, w->group,
		 status_problem(status));
}

/* Not a member: the next send says so too. */
static void on_state(struct router_call *call, int status, const struct result *res)
{
	struct writer *w = call->arg;
	struct groupstate *s = &w->run->chats->groups[w->group], now;
	struct err e;

	router_free(call->router, call);
	w->asked = false;
	if (status)
		return;
	if (!res->status && groupstate_decode(&now, res->records, res->records_len, &e))
		run_fail(w->run, "the state of group %u is malformed: %s", w->group, e.msg);
	else if (!res->status && now.epoch > s->epoch)
		*s = now;
	w->doing = w->then;
}

static void on_answer(struct router_call *call, int status, const struct result *res)
{
	struct writer *w = call->arg;
	struct chats *c = w->run->chats;
	struct said *s = said_of(c, w->mid);

	router_free(call->router, call);
	w->asked = false;
	if (status || res->status == ST_DISK_FULL || res->status == ST_GROUP_BUSY ||
	    res->status == ST_RATE)
		return;
	if (res->status) {
		refused(c, w, res->status);
		return;
	}
	if (w->doing == CHANGES &&
	    groupstate_role(&w->next, c->writers[REGISTRANT].id) == GROUP_ROLE_ADMIN)
		c->promoted[w->group] = true;
	if (w->doing == CHANGES)
		c->groups[w->group] = w->next;
	else
		w->after[w->group] = w->seq;
	/* A void that finds its send appended after all has the first one's ack; one that
	 * finds itself has no number. */
	s->acked = w->doing != VOIDS || (res->dup && res->n);
	if (w->doing != CHANGES) {
		s->offset = res->offset;
		s->lamport = res->lamport;
	}
	w->run->check.chats += s->acked;
	finished(w);
}

static void on_auth_result(struct router_call *call, int status, const struct result *res)
{
	struct writer *w = call->arg;
	struct run *r = w->run;
	bool replay = r->chats->auth_steps % AUTH_STEPS == STEP_REPLAY;

	router_free(call->router, call);
	w->asked = false;
	if (status || res->status == ST_DISK_FULL)
		return;
	if (res->status != (replay ? ST_CHANGED : ST_OK))
		run_fail(r, "authentication step %u returned %s", r->chats->auth_steps,
			 status_problem(res->status));
	r->coverage.seen[COVER_REPLAY] += replay;
	r->chats->auth_steps++;
	finished(w);
	/* Each registration changes the group epoch; leave the others time to write. */
	w->idle_until_us += r->p.write_mean_us;
}

static void ask(struct chats *c, struct writer *w, struct world_node *wn)
{
	static const uint8_t body[700] = "to all";
	uint64_t group = group_id(w->run, w->group);
	struct chat_change ch = { .key = c->key.public,
				  .bytes = w->bytes.data,
				  .len = w->bytes.len };
	struct cmd_send s = { .to = group,
			      .from = w->id,
			      .device = 1,
			      .cls = w->cls,
			      .seq = w->seq,
			      .after = w->after[w->group] };
	struct router_call *call = router_alloc(&wn->route);
	struct buf b = BUF_INIT;

	if (!call)
		return;
	call->id = group;
	call->arg = w;
	w->asked = true;
	w->node = wn->id;
	w->life = wn->life;
	if (w->doing == LOOKS) {
		chat_query(&call->query, CHAT_STATE, group, w->id);
		call->cb = on_state;
		router_query(&wn->route, call);
		world_poke(&w->run->world, wn->id);
		return;
	}
	memcpy(s.mid, w->mid, 16);
	s.body = body;
	s.body_len = w->cls ? 16 + (uint32_t)(w->seq * 37 % (sizeof body - 16)) : 0;
	if (w->doing == AUTHENTICATES) {
		buf_put(&b, w->bytes.data, w->bytes.len);
		call->id = w->id;
		call->cmd = (struct cmd){ .type = CMD_AUTH,
					  .account = w->id,
					  .device = c->auth_steps / AUTH_STEPS + 1,
					  .bytes_len = (uint32_t)b.len };
	} else if (w->doing == CHANGES) {
		chat_change_cmd(&call->cmd, group, 1, &ch, &b);
	} else {
		chat_send_cmd(&call->cmd, &s, c->groups[w->group].epoch, &b);
	}
	AZ(router_append_body(&wn->route, call, b.data, b.len));
	buf_release(&b);
	call->cmd.bytes = call->body.data;
	call->cb = w->doing == AUTHENTICATES ? on_auth_result : on_answer;
	AZ(router_propose(&wn->route, call));
	world_poke(&w->run->world, wn->id);
}

static void on_tick(void *arg)
{
	struct run *r = arg;
	struct chats *c = r->chats;
	unsigned i;

	if (r->over)
		return;
	for (i = 0; i < WRITERS; i++) {
		struct writer *w = &c->writers[i];
		struct world_node *wn = &r->world.nodes[w->node];

		if (w->asked && wn->node && wn->life == w->life)
			continue;
		w->asked = false;
		if (w->doing == IDLE && !r->quiet && r->world.sim.now_us >= w->idle_until_us)
			begin(c, w);
		wn = &r->world.nodes[1 + rand_below(&r->rand, r->world.cfg.nodes)];
		if (w->doing != IDLE && wn->node && !wn->stopping)
			ask(c, w, wn);
	}
	sim_after(&r->world.sim, -1, TICK_US, on_tick, r);
}

/* ---- for the run ------------------------------------------------------------------ */

uint64_t chats_account(const struct run *r, unsigned i)
{
	return r->chats && i < WRITERS ? r->chats->writers[i].id : 0;
}

void chats_init(struct run *r)
{
	static const uint8_t seed[32] = { 3 };
	struct chats *c = r->chats = xcalloc(1, sizeof *c);
	unsigned i;

	map_init(&c->said);
	sign_key_from_seed(&c->key, seed);
	for (i = 0; i < WRITERS; i++) {
		c->writers[i].run = r;
		c->writers[i].number = i;
		c->writers[i].id = 1 + (xxh3(&r->p.world.seed, 8) >> 8 << 4) + i;
	}
}

void chats_start(struct run *r)
{
	if (r->chats)
		sim_after(&r->world.sim, -1, TICK_US, on_tick, r);
}

void chats_release(struct run *r)
{
	struct chats *c = r->chats;
	unsigned i;

	if (!c)
		return;
	for (i = 0; i < WRITERS; i++)
		buf_release(&c->writers[i].bytes);
	MAP_FOREACH(slot, &c->said)
		free(slot->val);
	map_release(&c->said);
	free(c);
}

bool chats_level(struct run *r)
{
	struct node *n = r->world.nodes[1].node;
	uint64_t mark, end;
	uint32_t i;

	for (i = 0; r->chats && i < WRITERS; i++)
		if (r->chats->writers[i].doing != IDLE)
			return false;
	for (i = 0; i < node_shard_count(n); i++)
		if (run_sound(r, 1, i) && chat_fanout_pending(&node_shard(n, i)->fsm, &mark, &end))
			return false;
	return true;
}

bool chats_own(const struct run *r, const struct kept *k)
{
	unsigned i;

	for (i = 0; r->chats && i < WRITERS; i++)
		if (k->key == r->chats->writers[i].id)
			return true;
	return chat_is_group(k->key);
}

/* ---- the end ---------------------------------------------------------------------- */

static bool check_list(struct run *r, const struct kept *k)
{
	struct chats *c = r->chats;
	unsigned g = k->key == group_id(r, 0) ? 0 : 1, i;

	for (i = 0; i < WRITERS; i++)
		if (c->writers[i].id == k->sender)
			break;
	r->coverage.seen[COVER_TOLD]++;
	/* A re-registration makes two statements: the removed device and the demotion. */
	if (i < WRITERS && ++c->lists[g][i] <= (i == REGISTRANT ? c->auth_steps / AUTH_STEPS * 2 :
								  holders_lists(r, k->sender)))
		return true;
	run_fail(r, "shard %u offset %" PRIu64 ": nobody has such a device list", k->shard,
		 k->offset);
	return false;
}

/* In their homes: each once, and where its ack said. */
static unsigned check_home(struct run *r, const struct kept *k, unsigned *members)
{
	struct said *s = said_of(r->chats, k->mid);

	/* The home's own word for it: a member has another device list. */
	if (!s && k->kind == RECORD_DIRECTORY && !k->device)
		return check_list(r, k) ? *members : 0;
	if (!s || k->sender != r->chats->writers[s->writer].id || k->key != group_id(r, s->group)) {
		run_fail(r, "shard %u offset %" PRIu64 ": nobody said that to the group", k->shard,
			 k->offset);
		return 0;
	}
	if (s->found)
		run_fail(r, "shard %u offset %" PRIu64 ": said once, there twice", k->shard,
			 k->offset);
	s->found = true;
	if (s->acked && !s->change && (s->offset != k->offset || s->lamport != k->lamport))
		run_fail(r, "shard %u offset %" PRIu64 " is not where its ack said", k->shard,
			 k->offset);
	if (!s->change)
		return *members;
	*members = s->after;
	return s->members;
}

/* What an inbox has of a group, up to the record at `offset` of its home: the next one is
 * that record, or not, if he was not in the group.  While his invitation is `pending`, the
 * record may have been dropped. */
static void check_inbox(struct run *r, unsigned i, const struct kept *home, bool in, bool pending,
			size_t at[WRITERS])
{
	uint64_t id = r->chats->writers[i].id;
	struct history *h = &r->history[slot_of_key(id) % r->p.world.node.shards];
	size_t k;

	/* Of each group a place of its own: between them there is no order. */
	for (k = at[i]; k < h->n; k++)
		if (h->v[k].key == id && h->v[k].origin_lamport &&
		    h->v[k].origin_shard == home->shard &&
		    r->history[home->shard].v[h->v[k].origin_offset].key == home->key)
			break;
	if (in && pending && (k == h->n || h->v[k].origin_offset > home->offset)) {
		r->coverage.seen[COVER_INVITATION_DROP]++;
		return;
	}
	if (in && (k == h->n || h->v[k].origin_offset != home->offset ||
		   h->v[k].origin_lamport != home->lamport || memcmp(h->v[k].mid, home->mid, 16))) {
		r->check.lost++;
		run_fail(r, "member %u was not given offset %" PRIu64 " of shard %u in its turn", i,
			 home->offset, home->shard);
	} else if (in) {
		at[i] = k + 1;
	} else if (k < h->n && h->v[k].origin_offset <= home->offset) {
		run_fail(r,
			 "member %u was given offset %" PRIu64
			 " of shard %u, and was not in the group",
			 i, h->v[k].origin_offset, home->shard);
	}
}

static void check_group(struct run *r, unsigned g)
{
	uint64_t id = group_id(r, g);
	struct history *h = &r->history[slot_of_key(id) % r->p.world.node.shards];
	size_t at[WRITERS] = { 0 }, k;
	unsigned members = 0, told, i;
	bool accepted = false; /* the invitee has written since it was added */
	uint64_t n = 0;

	for (k = 0; k < h->n; k++) {
		if (h->v[k].key != id || !h->v[k].n)
			continue;
		if (h->v[k].n != ++n)
			run_fail(r, "group %u has number %" PRIu64 " instead of %" PRIu64, g,
				 h->v[k].n, n);
		told = check_home(r, &h->v[k], &members);
		accepted |= h->v[k].sender == chats_account(r, CHATS_INVITEE);
		for (i = 0; i < WRITERS; i++)
			check_inbox(r, i, &h->v[k], told >> i & 1,
				    i == REGISTRANT || (i == CHATS_INVITEE && !accepted), at);
		accepted = accepted && members >> CHATS_INVITEE & 1;
	}
	for (i = 0; i < WRITERS; i++) {
		struct kept none = { .key = id,
				     .shard = (uint32_t)(h - r->history),
				     .offset = UINT64_MAX };

		check_inbox(r, i, &none, false, false, at);
	}
}

static void check_demotion(struct run *r, unsigned g)
{
	uint64_t account = r->chats->writers[REGISTRANT].id;
	struct node *n = r->world.nodes[1].node;
	uint32_t shard = node_shard_of(n, group_id(r, g));
	struct buf out = BUF_INIT;
	struct groupstate s;
	struct result res;
	struct query q;
	struct err e;

	if (!r->chats->must_be_demoted[g] || !run_sound(r, 1, shard))
		return;
	chat_query(&q, CHAT_STATE, group_id(r, g), account);
	if (services_query_local(&node_shard(n, shard)->fsm, &q, &res, &out, &e) ||
	    groupstate_decode(&s, out.data, out.len, &e) ||
	    groupstate_role(&s, account) != GROUP_ROLE_MEMBER)
		run_fail(r, "the re-registered admin of group %u is not a plain member", g);
	r->coverage.seen[COVER_DEMOTED]++;
	buf_release(&out);
}

void chats_end(struct run *r)
{
	unsigned g;

	if (!r->chats)
		return;
	for (g = 0; g < GROUPS; g++) {
		check_group(r, g);
		check_demotion(r, g);
	}
	MAP_FOREACH(slot, &r->chats->said) {
		struct said *s = slot->val;

		if (s->acked && !s->found) {
			r->check.lost++;
			run_fail(r, "writer %u was told that a group has it, and it is lost",
				 s->writer);
		}
	}
}
