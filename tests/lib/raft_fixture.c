/* A single Raft replica with a fake network. See raft_fixture.h. */
#include "tests/lib/raft_fixture.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "consensus/transport/message_type.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- Recording outgoing messages ---- */

static struct raft_fixture *fixture_of(struct net *n)
{
	return container_of(n, struct raft_fixture, net);
}

static int fake_send(struct net *net, uint64_t peer, const void *header, size_t len,
		     struct entry *const *entries, unsigned n_entries)
{
	struct raft_fixture *fx = fixture_of(net);
	struct cursor c = cursor_of(header, len);
	struct sent_msg *m = &fx->sent[fx->n_sent++];

	(void)entries;
	AN(fx->n_sent < FIXTURE_SENT_MAX);
	memset(m, 0, sizeof *m);
	AN(cursor_u8(&c) == MSG_RAFT && cursor_u32(&c) == FIXTURE_SHARD);
	m->kind = (enum group_msg)cursor_u8(&c);
	m->peer = peer;
	if (m->kind == GM_JOINING || m->kind == GM_REMOVED) {
		m->replica_id = cursor_u64(&c);
		m->last = cursor_u64(&c);
	}
	if (m->kind != GM_PROBE)
		m->term = cursor_u64(&c);
	switch (m->kind) {
	case GM_APPEND:
		m->prev = cursor_u64(&c);
		m->prev_term = cursor_u64(&c);
		m->commit = cursor_u64(&c);
		m->n = cursor_u32(&c);
		AN(m->n == n_entries);
		cursor_bytes(&c, (size_t)m->n * 12);
		break;
	case GM_APPEND_RESULT:
		m->rejected = cursor_u64(&c);
		m->last = cursor_u64(&c);
		break;
	case GM_VOTE:
	case GM_TIMEOUT_NOW:
		m->last = cursor_u64(&c);
		m->last_term = cursor_u64(&c);
		if (m->kind == GM_VOTE)
			m->flags = cursor_u8(&c);
		break;
	case GM_NEEDED:
		m->last = cursor_u64(&c);
		break;
	case GM_VOTE_RESULT:
		m->flags = cursor_u8(&c);
		break;
	case GM_PROBE:
	case GM_PROBE_RESULT:
		m->seq = cursor_u64(&c);
		break;
	case GM_JOINING:
		m->flags = cursor_u8(&c);
		break;
	case GM_REMOVED:
		break;
	default:
		WRONG("unknown message kind");
	}
	if (m->kind == GM_APPEND_RESULT || m->kind == GM_VOTE_RESULT || m->kind == GM_PROBE_RESULT)
		m->replica_id = cursor_u64(&c);
	AN(cursor_done(&c));
	return 0;
}

static void fake_flush(struct net *net)
{
	(void)net;
}

static bool fake_is_up(struct net *net, uint64_t peer)
{
	return peer >= 64 || !(fixture_of(net)->down >> peer & 1);
}

static size_t fake_queued(struct net *net, uint64_t peer)
{
	(void)net;
	(void)peer;
	return 0;
}

static const struct net_ops fake_net_ops = {
	.send = fake_send, .flush = fake_flush, .is_up = fake_is_up, .queued = fake_queued
};

void fixture_clear_sent(struct raft_fixture *fx)
{
	fx->n_sent = 0;
}

unsigned fixture_count_sent(const struct raft_fixture *fx, enum group_msg kind, uint64_t peer)
{
	unsigned i, n = 0;

	for (i = 0; i < fx->n_sent; i++)
		n += fx->sent[i].kind == kind && fx->sent[i].peer == peer;
	return n;
}

const struct sent_msg *fixture_last_sent(const struct raft_fixture *fx, enum group_msg kind,
					 uint64_t peer)
{
	unsigned i = fx->n_sent;

	while (i--)
		if (fx->sent[i].kind == kind && fx->sent[i].peer == peer)
			return &fx->sent[i];
	return NULL;
}

/* ---- Running the replica ---- */

static void on_apply(void *arg, struct entry *e)
{
	struct raft_fixture *fx = arg;

	AN(e->index == fx->applied + 1);
	fx->applied = e->index;
}

static void on_state(void *arg, enum raft_group_role role, uint64_t term, uint64_t leader)
{
	struct raft_fixture *fx = arg;

	(void)term;
	(void)leader;
	fx->role = role;
}

static void on_conf(void *arg, const struct raft_group_conf *c)
{
	struct raft_fixture *fx = arg;

	AN(c->index == fx->applied);
	fx->conf = *c;
	fx->n_confs++;
}

static const struct raft_group_ops ops = { .apply = on_apply, .state = on_state, .conf = on_conf };

static void on_fatal(void *arg, const struct err *e)
{
	(void)arg;
	fprintf(stderr, "journal: %s\n", e->msg);
	abort();
}

static void start(struct raft_fixture *fx)
{
	struct journal_config jc = { .node_id = 1,
				     .file_size = 256u << 10,
				     .max_bytes = 64u << 20,
				     .queue_bytes = 8u << 20 };
	struct raft_group_config gc = { .shard = FIXTURE_SHARD,
					.self = fx->self,
					.replica_id = fx->replica_id };
	struct raft_group_boot boot = { .n_voters = fx->voters };
	struct err e = { 0 };
	unsigned i;

	for (i = 0; i < fx->voters; i++)
		boot.voters[i] = i + 1;
	fx->applied = 0;
	fx->role = RAFT_GROUP_FOLLOWER;
	fx->disk = disk_sim_start(fx->disk_sim);
	AZ(journal_open(&fx->journal, fx->disk, &fx->sim.clock, &jc, on_fatal, fx, &e));
	AZ(raft_group_open(&fx->g, &gc, &boot, fx->journal, &fx->net, &fx->sim.clock, &fx->rand,
			   &ops, fx, &e));
	fixture_poll(fx);
}

static void open_as(struct raft_fixture *fx, uint64_t self, uint64_t replica_id, unsigned voters)
{
	static const struct disk_sim_config disk = {
		.write_min_us = 1000, .write_max_us = 1000, .work_min_us = 1, .work_max_us = 1
	};

	memset(fx, 0, sizeof *fx);
	sim_init(&fx->sim, 5);
	rand_seeded(&fx->rand, 5);
	fx->disk_sim = disk_sim_new(&fx->sim, 1, 5, &disk);
	fx->net.ops = &fake_net_ops;
	fx->self = self;
	fx->replica_id = replica_id;
	fx->voters = voters;
	start(fx);
	fixture_run_ms(fx, 10);
}

void fixture_open(struct raft_fixture *fx, unsigned voters)
{
	open_as(fx, 1, 0, voters);
}

void fixture_open_joiner(struct raft_fixture *fx, uint64_t replica_id)
{
	open_as(fx, 4, replica_id, 0);
}

static void stop(struct raft_fixture *fx)
{
	disk_sim_kill(fx->disk_sim);
	journal_close(fx->journal);
	raft_group_close(fx->g);
}

void fixture_restart(struct raft_fixture *fx)
{
	stop(fx);
	start(fx);
}

void fixture_close(struct raft_fixture *fx)
{
	int owner;

	stop(fx);
	while (fx->sim.n)
		sim_step(&fx->sim, &owner);
	disk_sim_free(fx->disk_sim);
	sim_release(&fx->sim);
}

void fixture_poll(struct raft_fixture *fx)
{
	while (raft_group_wants_run(fx->g))
		raft_group_run(fx->g);
	journal_flush(fx->journal);
	journal_tick(fx->journal, fx->sim.now_us);
}

/* Runs the next disk or timer event. Returns false if none is due by end_us. */
static bool step(struct raft_fixture *fx, uint64_t end_us)
{
	uint64_t timer = raft_group_deadline_ms(fx->g);
	bool disk = fx->sim.n && fx->sim.heap[0].at_us <= end_us;
	int owner;

	if (timer < UINT64_MAX / 1000)
		timer *= 1000;
	if (timer <= end_us && (!disk || timer < fx->sim.heap[0].at_us)) {
		if (timer > fx->sim.now_us)
			fx->sim.now_us = timer;
		raft_group_timeout(fx->g);
	} else if (disk) {
		sim_step(&fx->sim, &owner);
	} else {
		return false;
	}
	fixture_poll(fx);
	return true;
}

void fixture_run_ms(struct raft_fixture *fx, uint64_t ms)
{
	uint64_t end = fx->sim.now_us + ms * 1000;

	while (step(fx, end))
		;
	fx->sim.now_us = end;
	fixture_poll(fx);
}

void fixture_next_timeout(struct raft_fixture *fx)
{
	uint64_t due = raft_group_deadline_ms(fx->g);

	AN(due != UINT64_MAX);
	while (raft_group_deadline_ms(fx->g) == due && step(fx, due * 1000))
		;
}

/* ---- Injecting messages ---- */

static int receive(struct raft_fixture *fx, uint64_t from, struct buf *b)
{
	int rv;

	memset(&fx->err, 0, sizeof fx->err);
	rv = raft_group_receive(fx->g, from, b->data, b->len, &fx->err);
	buf_release(b);
	fixture_poll(fx);
	return rv;
}

int inject_append(struct raft_fixture *fx, uint64_t from, uint64_t term, uint64_t prev,
		  uint64_t prev_term, uint64_t commit, unsigned n, const uint64_t *terms,
		  struct entry *const *entries)
{
	static const uint8_t command[] = { RAFT_GROUP_COMMAND, 'x' };
	struct buf b = BUF_INIT;
	unsigned i;

	buf_u8(&b, GM_APPEND);
	buf_u64(&b, term);
	buf_u64(&b, prev);
	buf_u64(&b, prev_term);
	buf_u64(&b, commit);
	buf_u32(&b, n);
	for (i = 0; i < n; i++) {
		buf_u64(&b, terms ? terms[i] : term);
		buf_u32(&b, entries ? entries[i]->len : sizeof command);
	}
	for (i = 0; i < n; i++) {
		if (entries)
			buf_put(&b, entry_payload(entries[i]), entries[i]->len);
		else
			buf_put(&b, command, sizeof command);
	}
	return receive(fx, from, &b);
}

int inject_ack(struct raft_fixture *fx, uint64_t from, uint64_t term, uint64_t rejected,
	       uint64_t last)
{
	struct buf b = BUF_INIT;

	buf_u8(&b, GM_APPEND_RESULT);
	buf_u64(&b, term);
	buf_u64(&b, rejected);
	buf_u64(&b, last);
	buf_u64(&b, fx->sender_id);
	return receive(fx, from, &b);
}

void fixture_set_sender_id(struct raft_fixture *fx, uint64_t replica_id)
{
	fx->sender_id = replica_id;
}

int inject_joining(struct raft_fixture *fx, uint64_t from, uint64_t replica_id, uint64_t index,
		   uint64_t term, unsigned joins)
{
	struct buf b = BUF_INIT;

	buf_u8(&b, GM_JOINING);
	buf_u64(&b, replica_id);
	buf_u64(&b, index);
	buf_u64(&b, term);
	buf_u8(&b, (uint8_t)joins);
	return receive(fx, from, &b);
}

int inject_removed(struct raft_fixture *fx, uint64_t from, uint64_t replica_id, uint64_t index,
		   uint64_t term)
{
	struct buf b = BUF_INIT;

	buf_u8(&b, GM_REMOVED);
	buf_u64(&b, replica_id);
	buf_u64(&b, index);
	buf_u64(&b, term);
	return receive(fx, from, &b);
}

int inject_vote(struct raft_fixture *fx, uint64_t from, uint64_t term, uint64_t last,
		uint64_t last_term, unsigned flags)
{
	struct buf b = BUF_INIT;

	buf_u8(&b, GM_VOTE);
	buf_u64(&b, term);
	buf_u64(&b, last);
	buf_u64(&b, last_term);
	buf_u8(&b, (uint8_t)flags);
	return receive(fx, from, &b);
}

int inject_vote_result(struct raft_fixture *fx, uint64_t from, uint64_t term, unsigned flags)
{
	struct buf b = BUF_INIT;

	buf_u8(&b, GM_VOTE_RESULT);
	buf_u64(&b, term);
	buf_u8(&b, (uint8_t)flags);
	buf_u64(&b, fx->sender_id);
	return receive(fx, from, &b);
}

int inject_timeout_now(struct raft_fixture *fx, uint64_t from, uint64_t term, uint64_t last,
		       uint64_t last_term)
{
	struct buf b = BUF_INIT;

	buf_u8(&b, GM_TIMEOUT_NOW);
	buf_u64(&b, term);
	buf_u64(&b, last);
	buf_u64(&b, last_term);
	return receive(fx, from, &b);
}

void fixture_elect(struct raft_fixture *fx)
{
	uint64_t term = raft_current_term(&fx->g->raft);

	while (fx->g->raft.state != RAFT_CANDIDATE)
		fixture_next_timeout(fx);
	AZ(inject_vote_result(fx, 2, term + 1, FLAG_PRE_VOTE | FLAG_GRANTED));
	fixture_run_ms(fx, 5); /* let the replica persist its own vote */
	AZ(inject_vote_result(fx, 2, term + 1, FLAG_GRANTED));
	AN(fx->role == RAFT_GROUP_LEADER);
}

struct entry *make_conf(const char *spec)
{
	struct raft_configuration c;
	struct entry *e;

	raft_configuration_init(&c);
	while (*spec) {
		char *end, addr[24], role;
		uint64_t id = strtoull(spec, &end, 10), replica_id = 0;

		role = *end++;
		if (*end == '.')
			replica_id = strtoull(end + 1, &end, 16);
		AZ(raft_configuration_add(&c, id, conf_addr(addr, id, replica_id),
					  role == 'v' ? RAFT_VOTER :
					  role == 's' ? RAFT_STANDBY :
							RAFT_SPARE));
		spec = end + (*end == ' ');
	}
	e = conf_entry(FIXTURE_SHARD, &c);
	raft_configuration_close(&c);
	return e;
}

struct entry *make_command(void)
{
	struct entry *e = entry_new(FIXTURE_SHARD, 100);

	memset(entry_payload(e), 7, 100);
	entry_payload(e)[0] = RAFT_GROUP_COMMAND;
	return e;
}

int fixture_submit(struct raft_fixture *fx, unsigned n)
{
	struct entry *es[GROUP_SUBMIT_MAX];
	unsigned i;
	int rv;

	for (i = 0; i < n; i++)
		es[i] = make_command();
	rv = raft_group_submit(fx->g, es, n);
	for (i = 0; rv && i < n; i++)
		entry_unref(es[i]);
	fixture_poll(fx);
	return rv;
}

struct entry *make_conf_from_roles(const char *roles)
{
	struct raft_configuration c;
	struct raft_buffer buf;
	struct entry *e;
	char addr[24];
	unsigned i;

	raft_configuration_init(&c);
	for (i = 0; roles[i]; i++)
		AZ(raft_configuration_add(&c, i + 1, raft_addr(addr, i + 1),
					  roles[i] == 'v' ? RAFT_VOTER :
					  roles[i] == 's' ? RAFT_STANDBY :
							    RAFT_SPARE));
	AZ(raft_configuration_encode(&c, &buf));
	raft_configuration_close(&c);
	e = entry_new(FIXTURE_SHARD, (uint32_t)buf.len + 1);
	entry_payload(e)[0] = RAFT_GROUP_CHANGE;
	memcpy(entry_payload(e) + 1, buf.base, buf.len);
	raft_free(buf.base);
	return e;
}
