/* Tests slot moves on a simulated cluster of three nodes and three shards. */
#include "consensus/cluster/slot_table.h"
#include "consensus/fsm/move_cmd.h"
#include "consensus/fsm/move_queue.h"
#include "consensus/fsm/transfer.h"
#include "consensus/runtime/subsystem.h"
#include "services/account/account_fsm.h"
#include "services/audit/consumer_offsets.h"
#include "services/auth/auth.h"
#include "services/dispatch/dispatch.h"
#include "tests/lib/operation.h"
#include "tests/lib/three_nodes.h"

#define SENDER 7
#define TIMEOUT_US (60 * S)

/* Runs the cluster until `condition` holds. */
#define AWAIT(condition)                                                     \
	for (uint64_t end = cluster->sim.now_us + TIMEOUT_US; !(condition);) \
	assert_true(cluster->sim.now_us < end && sim_cluster_step(cluster) && !cluster->failure[0])

static uint64_t account; /* starts in shard 1 */
static uint64_t token;
static struct result result;
static struct inbox_read_response page;
static struct moves_result queue;
static struct move_result queued;
static struct buf data, request;

/* ---- Requests ---------------------------------------------------------------------------- */

static void on_result(struct router_call *c, int status, const struct fsm_result *res)
{
	assert_int_equal(status, 0);
	result = result_kept(res);
	buf_clear(&data);
	buf_put(&data, res->data, res->len);
	*buf_reserve(&data, 1) = 0;
	result.data = data.data;
	router_free(c->router, c);
}

/* Runs `cmd`, or else SYSTEM_QUERY_MOVES, and returns its status. The rest is in `result` and
 * `data`. */
static int call(uint32_t shard, const struct cmd *cmd)
{
	struct router *router = &cluster->nodes[1].route;
	struct router_call *c = router_alloc(router);

	c->shard = shard;
	c->id = cmd ? cmd->account : 0;
	c->cb = on_result;
	if (cmd) {
		c->cmd = *cmd;
		assert_int_equal(router_propose(router, c), 0);
	} else {
		router_query(router, c, SYSTEM_QUERY_MOVES);
	}
	sim_cluster_poll(cluster, 1);
	AWAIT(!router->n_open);
	return result.status;
}

#define COMMAND(...) call(ROUTER_BY_KEY, &(struct cmd){ .account = account, __VA_ARGS__ })

static struct result run_in(uint32_t shard, struct cmd cmd)
{
	call(shard, &cmd);
	return result;
}

#define RUN_IN(shard, name, ...) RESPONSE_OF(name, run_in(shard, OP_CMD(name, __VA_ARGS__)))
#define RUN(name, ...) RUN_IN(ROUTER_BY_KEY, name, __VA_ARGS__)

/* Proposes the contents of `request`. */
static int propose(uint32_t shard, enum cmd_type type)
{
	struct cmd cmd = { type, account, .bytes = request.data,
			   .bytes_len = (uint32_t)request.len };

	buf_clear(&request);
	return call(shard, &cmd);
}

static struct result send_message(uint64_t seq, uint32_t len)
{
	static const uint8_t body[BODY_MAX];
	struct cmd_send s = { account,	    SENDER,	    1,
			      .cls = 1,	    .seq = seq,	    .after = seq - 1,
			      .body = body, .body_len = len };

	put_u64(s.mid, seq);
	assert_int_equal(COMMAND(.type = CMD_SEND, .send = s), ST_OK);
	return result;
}

/* Returns a hash of what a device sees of the inbox, which must have `count` records. */
static uint64_t inbox_hash(uint64_t count)
{
	uint64_t hash = 0, n = 0;

	do {
		struct cursor in;
		struct record r;

		page = RUN(inbox_read, account, .from = n + 1);
		assert_int_equal(page.status, ST_OK);
		for (in = cursor_of(page.records.data, page.records.len);
		     !record_get_wire(&r, &in);) {
			uint64_t fields[] = { hash, r.seq, r.lamport, r.time_ms, r.payload_len };

			assert_int_equal(r.n, ++n);
			hash = xxh3(fields, sizeof fields);
		}
	} while (!page.complete);
	assert_int_equal(n, count);
	return hash;
}

/* ---- Moves ------------------------------------------------------------------------------- */

static struct fsm *fsm_of(uint32_t shard)
{
	return node_local_fsm(cluster->nodes[1].node, shard);
}

static uint32_t owner(void)
{
	return node_shard_of(cluster->nodes[1].node, account);
}

static bool in_phase(uint32_t shard, enum transfer_phase phase)
{
	for (unsigned i = 1; i <= 3; i++) {
		const struct slot_transfer *t =
			fsm_transfer(node_local_fsm(cluster->nodes[i].node, shard));

		if (t && t->phase == phase)
			return true;
	}
	return false;
}

static int add_move(uint32_t source, uint32_t target, uint32_t slot, bool dry_run)
{
	struct slot_set slots = { 0 };

	if (slot != SLOT_NONE)
		slot_set_add(&slots, slot);
	move_encode_add(&request, ++token, source, target, &slots, dry_run);
	return propose(0, CMD_SYSTEM);
}

static struct slot_move latest_move(void)
{
	struct slot_move move = { 0 };

	call(0, NULL);
	assert_true(moves_result_get(&queue, data.data, data.len));
	for (struct bytes list = queue.moves; list.len;)
		assert_true(slot_move_next(&list, &move));
	return move;
}

static void start_move(uint32_t target)
{
	assert_int_equal(add_move(owner(), target, slot_of_key(account), false), ST_OK);
}

static void await_end(enum move_phase phase)
{
	AWAIT(latest_move().phase == phase);
	AWAIT(!fsm_transfer(fsm_of(0)) && !fsm_transfer(fsm_of(1)) && !fsm_transfer(fsm_of(2)));
}

static void move_to(uint32_t target)
{
	start_move(target);
	await_end(MOVE_DONE);
	assert_int_equal(owner(), target);
}

static int propose_step(uint32_t shard, struct move_cmd c)
{
	move_cmd_encode(&request, &c);
	return propose(shard, CMD_SYSTEM);
}

/* Makes shard 2 reject the chunks of move 1, by posing as a later leader of the source. */
static void stall_target(void)
{
	struct move_cmd open = { MOVE_OP_OPEN, 1, .source = 1, .target = 2, .term = 1000 };
	struct slot_set slots = { 0 };

	open.data = bytes_of(slots.bits, sizeof slots);
	assert_int_equal(propose_step(2, open), ST_OK);
}

/* Starts move 1 to shard 2, and stalls it halfway. */
static void start_stalled_move(void)
{
	for (uint64_t seq = 1; seq <= 40; seq++)
		send_message(seq, BODY_MAX);
	start_move(2);
	AWAIT(store_key_last(fsm_of(2)->store, account));
	stall_target();
}

static void run_for(uint64_t us)
{
	for (uint64_t end = cluster->sim.now_us + us; cluster->sim.now_us < end;)
		assert_true(sim_cluster_step(cluster));
}

static int setup(void **state)
{
	(void)state;
	start_three_nodes(1, 3, false);
	AWAIT(node_ready(cluster->nodes[1].node));
	for (account = 100; owner() != 1;)
		account++;
	assert_int_equal(RUN(account_add, account).status, ST_OK);
	assert_int_equal(RUN(device_add, account).status, ST_OK);
	return 0;
}

/* ---- Tests ------------------------------------------------------------------------------- */

static void assert_refused(int status, const char *reason)
{
	assert_int_not_equal(status, ST_OK);
	assert_string_equal((const char *)data.data, reason);
}

static void impossible_moves_and_dry_runs_change_nothing(void **state)
{
	(void)state;
	assert_refused(add_move(1, 3, 1, false), "shard 3 does not exist; the last shard is 2");
	assert_refused(add_move(1, 1, 1, false), "shard 1 is both the source and the target");
	assert_refused(add_move(1, 2, SLOT_NONE, false), "no slot is selected");
	assert_refused(add_move(1, 2, 3, false), "slot 3 belongs to shard 0, not to shard 1");
	assert_int_equal(add_move(1, 2, 1, true), ST_OK);
	assert_int_equal(latest_move().id, 0);
}

static void queue_is_bounded_and_recognizes_retries(void **state)
{
	(void)state;
	start_stalled_move();
	token--;
	start_move(2);
	assert_true(move_result_get(&queued, data.data, data.len));
	assert_int_equal(queued.id, 1);
	assert_refused(add_move(1, 0, slot_of_key(account), false),
		       "some of the slots are part of unfinished move 1");
	for (uint32_t i = 1; i < MOVES_MAX; i++)
		assert_int_equal(add_move(0, 1, 3 * i, false), ST_OK);
	assert_refused(add_move(0, 1, 0, false), "the queue of 64 moves is full until move 1 ends");
	move_encode_cancel(&request, 1);
	assert_int_equal(propose(0, CMD_SYSTEM), ST_OK);
	await_end(MOVE_DONE);
	move_to(0);
	assert_int_equal(latest_move().id, MOVES_MAX + 1);
}

static void inbox_cursor_and_acknowledgements_survive_repeated_moves(void **state)
{
	static const uint32_t targets[] = { 2, 0, 1, 2, 1 };
	struct result acks[6] = { 0 };

	(void)state;
	for (uint64_t n = 1; n <= 5; n++) {
		uint64_t hash;

		acks[n] = send_message(n, 100);
		assert_true(acks[n].send.lamport > acks[n - 1].send.lamport);
		assert_int_equal(RUN(inbox_acknowledge, account, .device = 1, .cursor = n).status,
				 ST_OK);
		hash = inbox_hash(n);
		move_to(targets[n - 1]);
		assert_int_equal(inbox_hash(n), hash);
		assert_int_equal(RUN(account_get, account, .device = 1).cursor, n);
		for (uint64_t seq = 1; seq <= n; seq++) {
			assert_true(send_message(seq, 100).send.dup);
			assert_int_equal(result.send.shard, acks[seq].send.shard);
			assert_int_equal(result.send.offset, acks[seq].send.offset);
			assert_int_equal(result.send.lamport, acks[seq].send.lamport);
		}
	}
}

static void devices_with_one_number_keep_their_acknowledgements_across_moves(void **state)
{
	struct cmd_send later = { account, SENDER, 1, .cls = 1, .seq = 1, .device_epoch = 20 };

	(void)state;
	send_message(1, 100);
	move_to(2);
	assert_int_equal(COMMAND(.type = CMD_SEND, .send = later), ST_OK);
	assert_false(result.send.dup);
	move_to(1);
	assert_int_equal(COMMAND(.type = CMD_SEND, .send = later), ST_OK);
	assert_true(result.send.dup && result.send.shard == 2);
	assert_true(send_message(1, 100).send.dup && result.send.shard == 1);
}

static void move_resumes_after_a_power_cut_in_each_phase(void **state)
{
	uint64_t hash;

	(void)state;
	for (uint64_t seq = 1; seq <= 20; seq++)
		send_message(seq, BODY_MAX);
	hash = inbox_hash(20);
	start_move(2);
	AWAIT(store_key_last(fsm_of(2)->store, account));
	for (enum transfer_phase phase = TRANSFER_COPYING; phase <= TRANSFER_PURGING; phase++) {
		AWAIT(in_phase(1, phase));
		for (unsigned i = 1; i <= 3; i++)
			sim_cluster_crash(cluster, i, SIM_CRASH_POWER);
		for (unsigned i = 1; i <= 3; i++)
			assert_true(sim_cluster_start(cluster, i));
	}
	await_end(MOVE_DONE);
	assert_int_equal(inbox_hash(20), hash);
	assert_int_equal(store_meta(fsm_of(2)->store)->next_offset, 20);
	assert_null(account_get_row(fsm_of(1), account));
}

static void cancelled_move_is_discarded_and_can_be_repeated(void **state)
{
	(void)state;
	start_stalled_move();
	move_encode_cancel(&request, 1);
	assert_int_equal(propose(0, CMD_SYSTEM), ST_OK);
	await_end(MOVE_CANCELLED);
	assert_int_equal(store_key_last(fsm_of(2)->store, account), 0);
	assert_int_equal(send_message(41, 10).send.shard, 1);
	move_to(2);
	inbox_hash(41);
}

static void freeze_is_abandoned_when_the_target_stalls(void **state)
{
	struct move_cmd advance = { MOVE_OP_ADVANCE, 1, .phase = TRANSFER_FROZEN };
	uint64_t start_us;

	(void)state;
	start_stalled_move();
	start_us = cluster->sim.now_us;
	assert_int_equal(propose_step(1, advance), ST_OK);
	advance.phase = TRANSFER_RELEASED;
	assert_int_equal(propose_step(1, advance), ST_WRONG_STATE);
	assert_int_equal(send_message(41, 10).send.shard, 1);
	assert_in_range(cluster->sim.now_us - start_us, S / 4, S);
}

static void pause_fanout(bool paused)
{
	assert_int_equal(RUN_IN(1, consumer_set_paused, { "", "fanout" }, paused).status, ST_OK);
}

static void slots_are_not_released_to_a_target_that_failed_after_the_copy(void **state)
{
	(void)state;
	pause_fanout(true); /* delays the freeze */
	start_move(2);
	run_for(S);
	stall_target();
	pause_fanout(false);
	AWAIT(in_phase(1, TRANSFER_FROZEN));
	assert_int_equal(send_message(1, 10).send.shard, 1);
}

static void stalled_move_is_cancelled_when_its_change_log_is_full(void **state)
{
	(void)state;
	start_stalled_move();
	run_for(S);
	for (unsigned i = 1; i <= 3; i++)
		node_local_fsm(cluster->nodes[i].node, 1)->slots->changes_end += CHANGE_LOG_MAX;
	send_message(41, 10);
	AWAIT(in_phase(1, TRANSFER_CANCELLING));
}

static void move_is_cancelled_if_the_fanout_stays_paused(void **state)
{
	(void)state;
	pause_fanout(true);
	start_move(2);
	run_for(599 * S);
	assert_int_equal(latest_move().phase, MOVE_COPYING);
	await_end(MOVE_CANCELLED);
}

static void restart_nodes(void)
{
	for (unsigned i = 1; i <= 3; i++)
		sim_cluster_crash(cluster, i, SIM_CRASH_POWER);
	for (unsigned i = 1; i <= 3; i++)
		assert_true(sim_cluster_start(cluster, i));
}

static void copy_keeps_to_the_rate_limit(void **state)
{
	uint64_t start_us;

	(void)state;
	cluster->cfg.node.snapshot_rate = 2 * BODY_MAX;
	restart_nodes();
	/* A new leader sends its first chunk at once, so the balancing of leaders must be over. */
	run_for(10 * S);
	for (uint64_t seq = 1; seq <= 10; seq++)
		send_message(seq, BODY_MAX);
	start_us = cluster->sim.now_us;
	move_to(2);
	assert_in_range(cluster->sim.now_us - start_us, 4 * S, 6 * S);
	assert_in_range(latest_move().pause_ms, 0, 200);
}

/* The tests of unsafe recovery advance one shard instead of rewinding the others. */
static void restart_as_recovered(void)
{
	cluster->cfg.node.recovered.phase = RECOVERY_DONE;
	cluster->cfg.node.recovered.time_ms = clock_wall_ms(&cluster->nodes[1].clock);
	restart_nodes();
}

/* Starts a move of the account's slot at its source only. */
static void begin_unqueued(uint64_t id)
{
	struct slot_set slots = { 0 };
	struct move_cmd c = { MOVE_OP_START, id, .source = 1, .target = 2,
			      .data = { slots.bits, sizeof slots } };

	slot_set_add(&slots, slot_of_key(account));
	assert_int_equal(propose_step(1, c), ST_OK);
}

static void force_phase(uint32_t shard, uint64_t id, enum transfer_phase phase)
{
	struct move_cmd c = { MOVE_OP_ADVANCE, id, .phase = phase, .offset = 1000, .change = 1000 };

	assert_int_equal(propose_step(shard, c), ST_OK);
}

static void assert_repaired(void)
{
	await_end(MOVE_DONE);
	assert_int_equal(send_message(2, 10).send.shard, 2);
	assert_null(account_get_row(fsm_of(1), account));
	move_to(1);
	inbox_hash(2);
}

static void recovery_requeues_a_move_that_the_slot_table_lost(void **state)
{
	(void)state;
	send_message(1, 10);
	begin_unqueued(1);
	run_for(S);
	assert_true(owner() == 1 && fsm_key_state(fsm_of(1), account) == SLOT_ABSENT);
	restart_as_recovered();
	assert_repaired();
}

static void recovery_releases_slots_that_the_target_serves(void **state)
{
	(void)state;
	send_message(1, 10);
	pause_fanout(true);
	start_move(2);
	run_for(S);
	force_phase(2, 1, TRANSFER_SETTLING);
	restart_as_recovered();
	assert_repaired();
}

static void recovery_restarts_a_move_that_the_source_lost(void **state)
{
	(void)state;
	send_message(1, 10);
	pause_fanout(true);
	assert_int_equal(add_move(1, 0, 1, false), ST_OK); /* keeps move 2 from starting */
	start_move(2);
	propose_step(0, (struct move_cmd){ MOVE_OP_REPORT, 2, .phase = MOVE_COPYING });
	pause_fanout(false);
	run_for(S);
	assert_int_equal(fsm_last_move(fsm_of(1)), 1);
	restart_as_recovered();
	assert_repaired();
}

static void recovery_cancels_a_partial_copy(void **state)
{
	(void)state;
	send_message(1, 10);
	pause_fanout(true);
	start_move(2);
	run_for(S);
	restart_as_recovered();
	await_end(MOVE_CANCELLED);
	assert_null(account_get_row(fsm_of(2), account));
	inbox_hash(1);
}

static void recovery_copies_released_slots_again(void **state)
{
	(void)state;
	send_message(1, 10);
	restart_as_recovered();
	begin_unqueued(2); /* waits until the queue has move 1 */
	force_phase(1, 2, TRANSFER_FROZEN);
	force_phase(1, 2, TRANSFER_RELEASED);
	assert_int_equal(add_move(0, 2, 0, false), ST_OK);
	AWAIT(latest_move().id == 2);
	assert_repaired();
}

static void request_link(uint64_t key)
{
	struct auth_create_link_request a = { .keys = bytes_of("k", 1) };

	account = key;
	put_u64(a.link_id, key);
	assert_int_equal(run_in(1, encode_call(auth_create_link(&a, NULL))).status, ST_OK);
}

static void request_for_another_slot_does_not_expire_a_frozen_row(void **state)
{
	const struct move_cmd freeze = { MOVE_OP_ADVANCE, 1, .phase = TRANSFER_FROZEN };

	(void)state;
	request_link(account);
	run_for(AUTH_LINK_MS * 1000ull + S);
	start_stalled_move();
	assert_int_equal(propose_step(1, freeze), ST_OK);
	request_link(account + 1);
	run_for(S);
	assert_int_equal(fsm_of(1)->slots->changes_end, 0);
}

static void trimmed_inbox_reports_its_gap_after_a_move(void **state)
{
	struct cmd_retain trim = { .op = RETAIN_TRIM, .end = send_message(1, 10).send.offset + 1 };

	(void)state;
	struct cmd command = SYSTEM_CMD(RETAIN, .retain = trim);

	command.account = account;
	assert_int_equal(call(ROUTER_BY_KEY, &command), ST_OK);
	move_to(2);
	move_to(0);
	page = RUN(inbox_read, account, .from = 1);
	assert_true(page.inbox_oldest == 2 && !page.n_records);
	send_message(2, 10);
	page = RUN(inbox_read, account, .back = true);
	assert_true(page.inbox_oldest == 2 && page.n_records == 1);
}

static enum retain_verdict verdict_of(const struct result *ack, uint64_t now_ms)
{
	struct record_summary record = { .offset = ack->send.offset,
					 .key = account,
					 .n = ack->send.n };

	return services_fsm.retention->classify(fsm_of(ack->send.shard), &record, now_ms, 1000);
}

static void erasure_reaches_all_former_owners(void **state)
{
	struct result delivered = send_message(1, 10), pending;

	(void)state;
	assert_int_equal(RUN(inbox_acknowledge, account, .device = 1, .cursor = 1).status, ST_OK);
	move_to(2);
	pending = send_message(2, 10);
	move_to(0);
	AWAIT(verdict_of(&delivered, 0) == VERDICT_DEAD && verdict_of(&pending, 0) == VERDICT_LIVE);
	assert_int_equal(verdict_of(&pending, 1000), VERDICT_DEAD);
	assert_int_equal(RUN(account_erase, .account = account).status, ST_OK);
	AWAIT(verdict_of(&delivered, 0) == VERDICT_ERASED &&
	      verdict_of(&pending, 0) == VERDICT_ERASED);
}

static void unavailable_former_owner_does_not_block_erasure_at_the_others(void **state)
{
	/* This row precedes all others, and names shard 9, which never responds. */
	static const uint8_t key[12] = { [7] = 1, [11] = 9 };
	struct result ack = send_message(1, 10);
	uint32_t len;

	(void)state;
	move_to(2);
	run_for(S);
	for (unsigned i = 1; i <= 3; i++)
		row_put(node_local_fsm(cluster->nodes[i].node, 2)->store,
			SYSTEM_TABLE_ERASURE_QUEUE, key, sizeof key, 1);
	assert_int_equal(RUN(account_erase, .account = account).status, ST_OK);
	AWAIT(verdict_of(&ack, 0) == VERDICT_ERASED);
	assert_non_null(
		row_get(fsm_of(2)->store, SYSTEM_TABLE_ERASURE_QUEUE, key, sizeof key, &len));
}

/* Runs one step of a registration or a link, and then moves the slot that it used. */
static void authenticate_and_move(struct cmd step)
{
	account = step.account;
	assert_int_equal(run_in(ROUTER_BY_KEY, step).status, ST_OK);
	move_to((owner() + 1) % 3);
}

static void registration_and_linking_continue_across_moves(void **state)
{
	const uint8_t tag[16] = { 0xa5 };
	uint32_t len;

	(void)state;
	authenticate_and_move(OP_CMD(auth_store_code, { 0xa5 }, .burst = 5, .refill_ms = 1000));
	authenticate_and_move(OP_CMD(auth_check_code, { 0xa5 }, .attempt_id = 1));
	authenticate_and_move(OP_CMD(auth_claim_number, { 0xa5 }, .account = 77));
	assert_int_equal(RUN(auth_claim_number, { 0xa5 }, .account = 78).account, 77);
	assert_non_null(row_get(fsm_of(owner())->store, T_PHONE_NUMBER, tag, 16, &len));
	assert_int_equal(RUN(auth_get_bucket, { 0xa0 }, 4).entries.len, AUTH_BUCKET_ENTRY_SIZE);
	authenticate_and_move(OP_CMD(auth_create_link, { 9 }, bytes_of("k", 1)));
	authenticate_and_move(OP_CMD(auth_claim_link, { 9 }, 77));
}

static void every_moving_table_has_a_rule(void **state)
{
	(void)state;
#define X(NAME, number, name, moves, purpose) \
	assert_int_equal(!transfer_rule(fsm_of(0), number), !strcmp(#moves, "STAYS"));
#include "services/table.tbl"
#undef X
}

static void command_matches_its_golden_bytes(void **state)
{
	static const uint8_t golden[] = { 21, 0xff, 0xff, 0x1f, 7,  1,	2,  3,	 4,  5,
					  6,  7,    8,	  9,	10, 18, 11, 12,	 13, 14,
					  15, 16,   7,	  0,	1,  2,	1,  'k', 1,  'v' };
	struct chunk_item item = { 0 };
	struct move_cmd c;
	struct cursor in;

	(void)state;
	for (size_t len = 0; len <= sizeof golden; len++)
		assert_int_equal(move_cmd_decode(&c, golden, len), len == sizeof golden);
	assert_true(c.op == MOVE_OP_CHUNK && c.id == 1 && c.step == 7 && c.key == 16);
	assert_int_equal(c.restore_epoch, 18);
	in = cursor_of(c.data.data + 1, c.data.len - 1);
	assert_true(chunk_item_next(&item, &in));
	assert_true(item.row.table == 2 && *item.row.key == 'k' && *item.row.value == 'v');
	move_cmd_encode(&request, &c);
	assert_int_equal(request.len, sizeof golden);
	assert_memory_equal(request.data, golden, sizeof golden);
	buf_clear(&request);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(impossible_moves_and_dry_runs_change_nothing),
		TEST(queue_is_bounded_and_recognizes_retries),
		TEST(inbox_cursor_and_acknowledgements_survive_repeated_moves),
		TEST(devices_with_one_number_keep_their_acknowledgements_across_moves),
		TEST(move_resumes_after_a_power_cut_in_each_phase),
		TEST(cancelled_move_is_discarded_and_can_be_repeated),
		TEST(freeze_is_abandoned_when_the_target_stalls),
		TEST(slots_are_not_released_to_a_target_that_failed_after_the_copy),
		TEST(stalled_move_is_cancelled_when_its_change_log_is_full),
		TEST(request_for_another_slot_does_not_expire_a_frozen_row),
		TEST(trimmed_inbox_reports_its_gap_after_a_move),
		TEST(erasure_reaches_all_former_owners),
		TEST(registration_and_linking_continue_across_moves),
		TEST(unavailable_former_owner_does_not_block_erasure_at_the_others),
		TEST(move_is_cancelled_if_the_fanout_stays_paused),
		TEST(copy_keeps_to_the_rate_limit),
		TEST(recovery_requeues_a_move_that_the_slot_table_lost),
		TEST(recovery_releases_slots_that_the_target_serves),
		TEST(recovery_restarts_a_move_that_the_source_lost),
		TEST(recovery_cancels_a_partial_copy),
		TEST(recovery_copies_released_slots_again),
		TEST(every_moving_table_has_a_rule),
		cmocka_unit_test(command_matches_its_golden_bytes),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
