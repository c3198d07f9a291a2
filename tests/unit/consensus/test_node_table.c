/* Tests each node's local copy of the node table: the file format and, on three simulated nodes,
 * registration of bootstrap nodes, persistence and peer admission. */
#include "consensus/cluster/node_table.h"
#include "tests/lib/three_nodes.h"

#include <stdio.h>

/* ---- File format ---- */

static const uint8_t test_cluster_id[16] = "cluster-0123456";

static struct node_table *sample_table(void)
{
	struct node_table *t = xcalloc(1, sizeof *t);

	t->epoch = 300;
	t->bootstrap_nodes = 2;
	t->rows[1] = (struct node_row){ .id = 1,
					.state = NODE_STATE_ACTIVE,
					.version = 1,
					.since_ms = 1700000000000,
					.address = "10.0.0.1:7300",
					.rack = "a" };
	memset(t->rows[1].disk_id, '1', 16);
	t->rows[4] = (struct node_row){ .id = 4,
					.state = NODE_STATE_LEAVING,
					.version = 300,
					.since_ms = 1700000000500,
					.successor = 1,
					.address = "[::1]:7300" };
	return t;
}

static void test_file_matches_golden_bytes(void **state)
{
	struct node_table *t = sample_table(), *got = xcalloc(1, sizeof *got);
	const char *path = "tests/golden/format/members";
	struct buf b = BUF_INIT;
	uint8_t want[512];
	struct err e;
	size_t n, i;
	FILE *f;

	(void)state;
	node_table_encode(&b, t, test_cluster_id);
	if (getenv("QUIPU_GOLDEN")) {
		f = fopen(path, "wb");
		assert_non_null(f);
		assert_int_equal(fwrite(b.data, 1, b.len, f), b.len);
		fclose(f);
	}
	f = fopen(path, "rb");
	assert_non_null(f);
	n = fread(want, 1, sizeof want, f);
	fclose(f);
	assert_int_equal(n, b.len);
	assert_memory_equal(want, b.data, n);
	assert_int_equal(node_table_decode(got, test_cluster_id, want, n, &e), 0);
	assert_memory_equal(got, t, sizeof *t);
	assert_int_equal(node_table_decode(got, (const uint8_t *)"another cluster!", want, n, &e),
			 ERR_CONFIG);
	for (i = 0; i < n; i++) {
		int rv;

		assert_true(node_table_decode(got, test_cluster_id, want, i, &e) < 0);
		want[i] ^= 0x10;
		rv = node_table_decode(got, test_cluster_id, want, n, &e);
		assert_true(rv == ERR_CHECKSUM || rv == ERR_FORMAT || rv == ERR_VERSION);
		assert_int_equal(got->epoch, 0);
		want[i] ^= 0x10;
	}
	buf_release(&b);
	free(t);
	free(got);
}

/* ---- Three simulated nodes ---- */

static int setup(void **state)
{
	(void)state;
	start_three_nodes(5, 4, false);
	return 0;
}

/* Returns true if every node's table lists all three nodes with their addresses and disk IDs. */
static bool all_registered(void)
{
	unsigned i, k;

	for (i = 1; i <= 3; i++) {
		const struct node_table *t;

		if (!cluster->nodes[i].node)
			return false;
		t = node_table_get(cluster->nodes[i].node);
		for (k = 1; k <= 3; k++)
			if (t->rows[k].state != NODE_STATE_ACTIVE ||
			    strcmp(t->rows[k].address, "simulated:1") || t->rows[k].disk_id[3] != k)
				return false;
	}
	return true;
}

static void test_bootstrap_nodes_are_registered(void **state)
{
	const struct node_table *t;
	unsigned k;

	(void)state;
	assert_true(run_until(all_registered, 60 * S));
	t = node_table_get(cluster->nodes[2].node);
	assert_int_equal(t->rows[4].state, NODE_STATE_NONE);
	assert_int_equal(t->epoch, 6); /* three new rows and three disk ID updates */
	assert_int_equal(t->bootstrap_nodes, 0xe);
	for (k = 1; k <= 3; k++)
		assert_true(t->rows[k].version >= 1 && t->rows[k].version <= 6);
}

static void test_members_are_the_bootstrap_nodes_while_no_table_is_known(void **state)
{
	(void)state;
	assert_int_equal(node_table_get(cluster->nodes[1].node)->epoch, 0);
	assert_int_equal(node_set_mask(node_table_members(cluster->nodes[1].node)), 0xe);
}

static unsigned n_changes;
static void on_change(void *arg)
{
	(void)arg;
	n_changes++;
}

static bool node1_saved_table(void)
{
	struct node_table t;
	struct err e;

	return !node_table_load(&t, cluster->nodes[1].disk, cluster->cfg.node.cluster_id, &e) &&
	       t.epoch == 6;
}

static void test_table_is_restored_after_restart(void **state)
{
	(void)state;
	assert_true(run_until(all_registered, 60 * S));
	assert_true(run_until(node1_saved_table, 10 * S));
	sim_cluster_crash(cluster, 1, SIM_CRASH_POWER);
	sim_cluster_crash(cluster, 2, SIM_CRASH_POWER);
	assert_true(sim_cluster_start(cluster, 1));
	assert_int_equal(node_table_get(cluster->nodes[1].node)->epoch, 6);
	/* With a corrupt file, the node starts with an empty table and gets it from its peers. */
	sim_cluster_crash(cluster, 1, SIM_CRASH_POWER);
	assert_true(disk_sim_flip(cluster->nodes[1].disk_sim, "members", 60, 1));
	assert_true(sim_cluster_start(cluster, 1));
	assert_int_equal(node_table_get(cluster->nodes[1].node)->epoch, 0);
	node_table_watch(cluster->nodes[1].node, on_change, NULL);
	n_changes = 0;
	assert_true(sim_cluster_start(cluster, 2));
	assert_true(run_until(all_registered, 60 * S));
	assert_true(n_changes >= 1);
}

static void test_admission_requires_listed_node_and_disk(void **state)
{
	uint8_t disk[16];
	struct node *n;
	struct err e;

	(void)state;
	n = cluster->nodes[1].node;
	memset(disk, 9, 16);
	assert_int_equal(node_admit(n, 3, disk, &e), 0); /* the table is still empty */
	assert_true(run_until(all_registered, 60 * S));
	assert_int_equal(node_admit(n, 4, disk, &e), ERR_PERM);
	assert_non_null(strstr(e.msg, "node add"));
	assert_int_equal(node_admit(n, NODE_ID_LIMIT, disk, &e), ERR_PERM);
	assert_null(node_rejected_disk(n, 3));
	assert_int_equal(node_admit(n, 3, disk, &e), ERR_PERM);
	assert_non_null(strstr(e.msg, "different disk"));
	assert_memory_equal(node_rejected_disk(n, 3), disk, 16);
	memset(disk, 3, 16);
	assert_int_equal(node_admit(n, 3, disk, &e), 0);
	assert_null(node_rejected_disk(n, 3));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_file_matches_golden_bytes),
		cmocka_unit_test_setup_teardown(test_bootstrap_nodes_are_registered, setup,
						teardown),
		cmocka_unit_test_setup_teardown(
			test_members_are_the_bootstrap_nodes_while_no_table_is_known, setup,
			teardown),
		cmocka_unit_test_setup_teardown(test_table_is_restored_after_restart, setup,
						teardown),
		cmocka_unit_test_setup_teardown(test_admission_requires_listed_node_and_disk, setup,
						teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
