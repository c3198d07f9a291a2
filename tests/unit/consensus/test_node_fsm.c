/* Tests the node table commands of the metadata shard's state machine: state transitions, version
 * checks, disk IDs and encoding. Commands are applied directly, without Raft. */
#include "tests/lib/fsm_fixture.h"

#include <stdio.h>

static uint64_t version_of(struct result r)
{
	struct node_set_result set;

	assert_true(node_set_result_get(&set, r.data, r.len));
	return set.version;
}

static int setup_meta(void **state)
{
	(void)state;
	fsm_fixture_new(0);
	return 0;
}

static struct node_row row_of(uint16_t id)
{
	struct node_row m;

	if (!fsm_get_node(&fx->m, id, &m))
		m = (struct node_row){ .id = id };
	return m;
}

/* The lists in the result are not valid. */
static struct nodes_result query_table(void)
{
	const uint8_t query = SYSTEM_QUERY_NODES;
	struct buf bytes = BUF_INIT;
	struct nodes_result nodes;
	struct fsm_result r;

	assert_int_equal(fsm_query(&fx->m, &query, 1, &r, &bytes, NULL), 0);
	assert_true(nodes_result_get(&nodes, r.data, r.len));
	buf_release(&bytes);
	return nodes;
}

static uint64_t epoch(void)
{
	return query_table().epoch;
}

static struct result apply_row(enum node_op op, const struct node_row *m)
{
	struct cmd c = SYSTEM_CMD(NODE_SET, .node = { op, *m });

	return apply_one(c);
}

/* Sets a node's state, using the current version of its row. Returns the command's status. */
static int set_state(uint16_t id, enum node_state to)
{
	struct node_row m = row_of(id);

	m.state = to;
	return apply_row(NODE_SET, &m).status;
}

static void test_row_is_stored_and_survives_restart(void **state)
{
	struct node_row m = { .id = 4, .state = NODE_STATE_ACTIVE, .rack = "r-1" };
	struct result r;

	(void)state;
	memcpy(m.address, "node-4.example:7300", 20);
	assert_int_equal(epoch(), 0);
	r = apply_row(NODE_SET, &m);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(version_of(r), 1);
	m = row_of(4);
	assert_int_equal(m.version, 1);
	assert_int_equal(m.since_ms, 1000);
	assert_string_equal(m.address, "node-4.example:7300");
	assert_string_equal(m.rack, "r-1");
	assert_false(node_row_has_disk(&m));
	/* A shorter address completely replaces a longer one. */
	fx->time_ms = 2000;
	memcpy(m.address, "n4:1", 5);
	m.rack[0] = 0;
	assert_int_equal(version_of(apply_row(NODE_SET, &m)), 2);
	checkpoint();
	restart(true);
	m = row_of(4);
	assert_string_equal(m.address, "n4:1");
	assert_string_equal(m.rack, "");
	assert_int_equal(m.since_ms, 1000); /* unchanged, because the state is unchanged */
	assert_int_equal(set_state(4, NODE_STATE_DRAINING), ST_OK);
	assert_int_equal(row_of(4).since_ms, 2000);
	assert_int_equal(epoch(), 3);
	assert_int_equal(n_records(), 0);
}

static void test_stale_version_is_rejected(void **state)
{
	struct node_row a = { .id = 2, .state = NODE_STATE_ACTIVE }, b;
	struct result r;

	(void)state;
	assert_int_equal(apply_row(NODE_SET, &a).status, ST_OK);
	a.rack[0] = 'r';
	r = apply_row(NODE_SET, &a); /* an attempt to create a different row */
	assert_int_equal(r.status, ST_CHANGED);
	assert_int_equal(version_of(r), 1);
	a = b = row_of(2);
	a.state = NODE_STATE_DRAINING;
	assert_int_equal(apply_row(NODE_SET, &a).status, ST_OK);
	b.state = NODE_STATE_CORDONED;
	assert_int_equal(apply_row(NODE_SET, &b).status, ST_CHANGED);
	assert_int_equal(row_of(2).state, NODE_STATE_DRAINING);
	/* Deleting and recreating a row does not make an old version valid again. */
	b = row_of(2);
	assert_int_equal(set_state(2, NODE_STATE_LEAVING), ST_OK);
	assert_int_equal(set_state(2, NODE_STATE_NONE), ST_OK);
	assert_int_equal(set_state(2, NODE_STATE_ACTIVE), ST_OK);
	assert_int_equal(apply_row(NODE_SET, &b).status, ST_CHANGED);
}

static void assert_applied_once(enum node_op op, struct node_row row)
{
	struct result r = apply_row(op, &row);
	uint64_t version = version_of(r), before = epoch();

	assert_int_equal(r.status, ST_OK);
	r = apply_row(op, &row);
	assert_int_equal(r.status, ST_EXISTS);
	assert_int_equal(version_of(r), version);
	assert_int_equal(epoch(), before);
}

static void test_retry_is_recognized(void **state)
{
	struct node_row m = { .id = 2, .state = NODE_STATE_ACTIVE, .address = "n2:1" };

	(void)state;
	assert_applied_once(NODE_SET, m);
	m = row_of(2);
	memset(m.disk_id, 'b', 16);
	assert_applied_once(NODE_REPLACE, m);
	m = row_of(2);
	m.state = NODE_STATE_LEAVING;
	assert_applied_once(NODE_SET, m);
	m = row_of(2);
	m.state = NODE_STATE_NONE;
	assert_applied_once(NODE_SET, m);
}

static void test_only_allowed_transitions_succeed(void **state)
{
	enum node_state from, to;

	(void)state;
	for (from = NODE_STATE_NONE; from < NODE_STATE_COUNT; from++) {
		for (to = NODE_STATE_NONE; to < NODE_STATE_COUNT; to++) {
			int want = node_transition_allowed(from, to) ? ST_OK :
				   from				     ? ST_WRONG_STATE :
								       ST_NOT_FOUND;

			/* Recreate the row in state `from`. */
			if (row_of(3).state)
				assert_int_equal(set_state(3, NODE_STATE_GONE), ST_OK);
			if (row_of(3).state)
				assert_int_equal(set_state(3, NODE_STATE_NONE), ST_OK);
			if (from)
				assert_int_equal(set_state(3, NODE_STATE_ACTIVE), ST_OK);
			if (from > NODE_STATE_ACTIVE)
				assert_int_equal(set_state(3, from), ST_OK);
			assert_int_equal(set_state(3, to), want);
			assert_int_equal(row_of(3).state, want ? from : to);
		}
	}
	assert_false(node_transition_allowed(NODE_STATE_GONE, NODE_STATE_ACTIVE));
	assert_false(node_transition_allowed(NODE_STATE_ACTIVE, NODE_STATE_NONE));
}

static void test_disk_id_changes_only_by_replace(void **state)
{
	struct node_row m = { .id = 3, .state = NODE_STATE_ACTIVE };

	(void)state;
	assert_int_equal(apply_row(NODE_REPLACE, &m).status, ST_NOT_FOUND);
	assert_int_equal(apply_row(NODE_SET, &m).status, ST_OK);
	m = row_of(3);
	memset(m.disk_id, 'a', 16); /* the first disk ID can be set freely */
	assert_int_equal(apply_row(NODE_SET, &m).status, ST_OK);
	m = row_of(3);
	assert_false(m.replaced);
	memset(m.disk_id, 'b', 16);
	assert_int_equal(apply_row(NODE_SET, &m).status, ST_WRONG_STATE);
	memset(m.disk_id, 0, 16);
	assert_int_equal(apply_row(NODE_SET, &m).status, ST_WRONG_STATE);
	assert_int_equal(apply_row(NODE_REPLACE, &m).status, ST_WRONG_STATE);
	memset(m.disk_id, 'b', 16);
	m.state = NODE_STATE_CORDONED;
	assert_int_equal(apply_row(NODE_REPLACE, &m).status, ST_BAD_REQUEST);
	m.state = NODE_STATE_ACTIVE;
	assert_int_equal(apply_row(NODE_REPLACE, &m).status, ST_OK);
	/* The replaced disk cannot be reinstated. */
	m = row_of(3);
	assert_true(m.replaced);
	assert_memory_equal(m.disk_id, "bbbbbbbbbbbbbbbb", 16);
	memset(m.disk_id, 'a', 16);
	assert_int_equal(apply_row(NODE_REPLACE, &m).status, ST_WRONG_STATE);
	/* A node in state GONE can become active only with a new disk. */
	assert_int_equal(set_state(3, NODE_STATE_GONE), ST_OK);
	assert_int_equal(set_state(3, NODE_STATE_ACTIVE), ST_WRONG_STATE);
	m = row_of(3);
	m.state = NODE_STATE_ACTIVE;
	assert_int_equal(apply_row(NODE_REPLACE, &m).status, ST_WRONG_STATE);
	memset(m.disk_id, 'c', 16);
	assert_int_equal(apply_row(NODE_REPLACE, &m).status, ST_OK);
	assert_int_equal(row_of(3).state, NODE_STATE_ACTIVE);
}

static void test_successor_is_validated(void **state)
{
	struct node_row m;

	(void)state;
	assert_int_equal(set_state(1, NODE_STATE_ACTIVE), ST_OK);
	assert_int_equal(set_state(2, NODE_STATE_ACTIVE), ST_OK);
	m = row_of(1);
	m.successor = 2; /* invalid while node 1 is active */
	assert_int_equal(apply_row(NODE_SET, &m).status, ST_WRONG_STATE);
	m.state = NODE_STATE_LEAVING;
	assert_int_equal(apply_row(NODE_SET, &m).status, ST_OK);
	assert_int_equal(row_of(1).successor, 2);
	m = row_of(1);
	m.successor = 9;
	assert_int_equal(apply_row(NODE_SET, &m).status, ST_WRONG_STATE);
	m.successor = 1;
	assert_int_equal(apply_row(NODE_SET, &m).status, ST_WRONG_STATE);
}

static void test_cluster_is_created_once_with_all_bootstrap_nodes(void **state)
{
	struct buf nodes = BUF_INIT;
	struct cmd init;

	(void)state;
	bootstrap_node_put(&nodes, &(struct bootstrap_node){ 1, "n1:7300" });
	bootstrap_node_put(&nodes, &(struct bootstrap_node){ BOOTSTRAP_ID_MAX, "" });
	init = SYSTEM_CMD(META_INIT, .shards = 2, .level = 1, .nodes = buf_bytes(&nodes));
	assert_int_equal(apply_one(init).status, FSM_OK);
	assert_int_equal(query_table().bootstrap_nodes, 1ull << 1 | 1ull << BOOTSTRAP_ID_MAX);
	assert_string_equal(row_of(1).address, "n1:7300");
	assert_int_equal(row_of(BOOTSTRAP_ID_MAX).state, NODE_STATE_ACTIVE);
	/* A repetition of the command does not bring a removed node back. */
	assert_int_equal(set_state(1, NODE_STATE_GONE), ST_OK);
	assert_int_equal(set_state(1, NODE_STATE_NONE), ST_OK);
	assert_int_equal(apply_one(init).status, FSM_EXISTS);
	assert_int_equal(row_of(1).state, NODE_STATE_NONE);
	buf_release(&nodes);
}

static void test_invalid_bootstrap_node_is_rejected(void **state)
{
	static const struct bootstrap_node invalid[] = { { 0, "n:1" },
							 { BOOTSTRAP_ID_MAX + 1, "n:1" },
							 { 1, "n 1:1" } };

	(void)state;
	for (size_t i = 0; i < sizeof invalid / sizeof *invalid; i++) {
		struct system_cmd c = { SYSTEM_CMD_META_INIT, .shards = 2, .level = 1 };
		struct buf nodes = BUF_INIT, encoded = BUF_INIT;

		bootstrap_node_put(&nodes, &invalid[i]);
		c.nodes = buf_bytes(&nodes);
		system_cmd_encode(&encoded, &c);
		assert_int_equal(system_cmd_decode(&c, encoded.data, encoded.len, NULL),
				 ERR_FORMAT);
		buf_release(&encoded);
		buf_release(&nodes);
	}
}

static void test_query_lists_rows_in_id_order(void **state)
{
	const uint8_t query = SYSTEM_QUERY_NODES;
	struct buf bytes = BUF_INIT;
	struct fsm_result r;
	struct nodes_result nodes;
	struct node_row m;
	struct err e;

	(void)state;
	assert_int_equal(fsm_query(&fx->m, &query, 1, &r, &bytes, &e), 0);
	assert_true(nodes_result_get(&nodes, r.data, r.len));
	assert_int_equal(nodes.rows.len, 0);
	assert_int_equal(nodes.epoch, 0);
	assert_int_equal(set_state(NODE_ID_MAX, NODE_STATE_ACTIVE), ST_OK);
	assert_int_equal(set_state(5, NODE_STATE_CORDONED), ST_OK);
	assert_int_equal(fsm_query(&fx->m, &query, 1, &r, &bytes, &e), 0);
	assert_true(nodes_result_get(&nodes, r.data, r.len));
	assert_int_equal(nodes.epoch, 2);
	assert_int_equal(nodes.bootstrap_nodes, 0);
	assert_true(node_row_next(&nodes.rows, &m));
	assert_int_equal(m.id, 5);
	assert_int_equal(m.state, NODE_STATE_CORDONED);
	assert_true(node_row_next(&nodes.rows, &m));
	assert_int_equal(m.id, NODE_ID_MAX);
	assert_int_equal(nodes.rows.len, 0);
	buf_release(&bytes);
}

static struct cmd revocation(unsigned admin, bool reinstate)
{
	struct cmd_revoke c = { .reinstate = reinstate };

	/* The longest name, so that a full list has its greatest size. */
	snprintf(c.name, sizeof c.name, "admin-%047u.prod.quipu", admin);
	return SYSTEM_CMD(REVOKE, .revoke = c);
}

static void test_revocation_list_is_bounded(void **state)
{
	(void)state;
	assert_int_equal(apply_one(revocation(0, false)).status, FSM_WRONG_STATE);
	assert_int_equal(set_state(1, NODE_STATE_ACTIVE), ST_OK);
	for (unsigned i = 0; i < REVOKED_CERTS_MAX; i++) {
		queue_cmd(revocation(i, false));
		if (i % 16 == 15)
			apply_batch();
	}
	assert_int_equal(apply_one(revocation(7, false)).status, FSM_EXISTS);
	assert_int_equal(apply_one(revocation(REVOKED_CERTS_MAX, false)).status, FSM_HELD);
	assert_int_equal(apply_one(revocation(REVOKED_CERTS_MAX, true)).status, FSM_NOT_FOUND);
	assert_int_equal(apply_one(revocation(7, true)).status, FSM_OK);
	assert_int_equal(apply_one(revocation(REVOKED_CERTS_MAX, false)).status, FSM_OK);
	assert_int_equal(epoch(), 3 + REVOKED_CERTS_MAX);
}

static int set_move(uint16_t shard, uint16_t from, uint16_t to, uint64_t version)
{
	return apply_one(SYSTEM_CMD(REPLICA_MOVE, .replica_move = { shard, from, to, version }))
		.status;
}

static void test_move_request_changes_only_with_its_version(void **state)
{
	(void)state;
	assert_int_equal(apply_one(SYSTEM_CMD(META_INIT, .shards = 2, .level = 1)).status, FSM_OK);
	assert_int_equal(set_move(2, 1, 4, 0), FSM_BAD_REQUEST);
	assert_int_equal(set_move(1, 4, 4, 0), FSM_BAD_REQUEST);
	assert_int_equal(set_move(1, 1, 0, 0), FSM_BAD_REQUEST);
	assert_int_equal(set_move(1, 1, 4, 0), FSM_OK);
	assert_int_equal(set_move(1, 1, 4, 0), FSM_EXISTS);
	assert_int_equal(set_move(1, 2, 4, 0), FSM_CHANGED);
	assert_int_equal(set_move(1, 2, 1, 1), FSM_OK);
	/* The controller deletes the first request too late. */
	assert_int_equal(set_move(1, 0, 0, 1), FSM_CHANGED);
	assert_int_equal(set_move(1, 0, 0, 2), FSM_OK);
	assert_int_equal(set_move(1, 0, 0, 2), FSM_NOT_FOUND);
	/* The request that an operator wants to replace has just been deleted. */
	assert_int_equal(set_move(1, 3, 2, 2), FSM_OK);
	assert_int_equal(epoch(), 4);
}

static void test_other_shards_reject_node_commands(void **state)
{
	const uint8_t query = SYSTEM_QUERY_NODES;
	struct node_row m = { .id = 1, .state = NODE_STATE_ACTIVE };
	struct buf bytes = BUF_INIT;
	struct fsm_result r;
	struct err e;

	(void)state;
	assert_int_equal(apply_row(NODE_SET, &m).status, ST_BAD_REQUEST);
	assert_int_equal(fsm_query(&fx->m, &query, 1, &r, &bytes, &e), 0);
	assert_int_equal(r.status, ST_BAD_REQUEST);
	buf_release(&bytes);
}

/* The encoding is specified in docs/reference/message-format.md. */
static void test_command_matches_golden_bytes(void **state)
{
	static const uint8_t want[] = { 16,   3,  1, 0x9b, 3,	4,   2,	  [7 ... 22] = 'd',
					0xac, 2,  4, 'n',  '4', ':', '1', 2,
					'r',  '1' };
	struct node_row m = { .id = 4,
			      .state = NODE_STATE_CORDONED,
			      .version = 300,
			      .address = "n4:1",
			      .rack = "r1" };
	struct system_cmd got;
	struct buf b = BUF_INIT;
	struct err e;
	size_t i;

	(void)state;
	memset(m.disk_id, 'd', 16);
	system_cmd_encode(&b, &(struct system_cmd){ SYSTEM_CMD_NODE_SET, .node = { NODE_SET, m } });
	assert_int_equal(b.len, sizeof want);
	assert_memory_equal(b.data, want, sizeof want);
	assert_int_equal(system_cmd_decode(&got, b.data, b.len, &e), 0);
	assert_int_equal(got.node.row.version, 300);
	assert_int_equal(got.node.row.state, NODE_STATE_CORDONED);
	for (i = 0; i < b.len; i++)
		assert_int_equal(system_cmd_decode(&got, b.data, i, &e), ERR_FORMAT);
	for (i = 1; i < 7; i++) {
		uint8_t was = b.data[i];

		b.data[i] = 0xff;
		assert_int_equal(system_cmd_decode(&got, b.data, b.len, &e), ERR_FORMAT);
		b.data[i] = was;
	}
	b.data[26] = ' ';
	assert_int_equal(system_cmd_decode(&got, b.data, b.len, &e), ERR_FORMAT);
	buf_release(&b);
}

static void test_address_and_rack_are_validated(void **state)
{
	char line[400];

	(void)state;
	memset(line, 'x', sizeof line);
	assert_true(node_address_valid("", 0));
	assert_true(node_address_valid("[::1]:7300", 10));
	assert_false(node_address_valid("a b", 3));
	assert_false(node_address_valid("a\"", 2));
	assert_true(node_address_valid(line, NODE_ADDRESS_MAX));
	assert_false(node_address_valid(line, NODE_ADDRESS_MAX + 1));
	assert_true(rack_name_valid(line, RACK_NAME_MAX));
	assert_false(rack_name_valid(line, RACK_NAME_MAX + 1));
	assert_false(rack_name_valid("a:b", 3));
}

#define ON_META(f) cmocka_unit_test_setup_teardown(f, setup_meta, teardown)

static void test_move_request_matches_golden_bytes(void **state)
{
	static const uint8_t want[] = { 18, 15, 7, 2, 4, 0xac, 2 };
	const struct cmd c = SYSTEM_CMD(REPLICA_MOVE, .replica_move = { 7, 2, 4, 300 });

	(void)state;
	assert_int_equal(c.bytes_len, sizeof want);
	assert_memory_equal(c.bytes, want, sizeof want);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		ON_META(test_row_is_stored_and_survives_restart),
		ON_META(test_stale_version_is_rejected),
		ON_META(test_retry_is_recognized),
		ON_META(test_only_allowed_transitions_succeed),
		ON_META(test_disk_id_changes_only_by_replace),
		ON_META(test_successor_is_validated),
		ON_META(test_cluster_is_created_once_with_all_bootstrap_nodes),
		ON_META(test_invalid_bootstrap_node_is_rejected),
		ON_META(test_query_lists_rows_in_id_order),
		ON_META(test_revocation_list_is_bounded),
		ON_META(test_move_request_changes_only_with_its_version),
		cmocka_unit_test_setup_teardown(test_other_shards_reject_node_commands, setup,
						teardown),
		cmocka_unit_test(test_command_matches_golden_bytes),
		cmocka_unit_test(test_address_and_rack_are_validated),
		ON_META(test_move_request_matches_golden_bytes),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
