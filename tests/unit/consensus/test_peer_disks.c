/* Tests the record of peers' disk IDs (consensus/transport/peer_disks.h) on a simulated disk: file
 * format, admission rules, corruption and power loss. The file is named "peers.meta" and has a
 * mirror, "peers.meta.2". */
#include "base/alloc.h"
#include "base/crypto/hash.h"
#include "base/server/logf.h"
#include "consensus/transport/peer_disks.h"
#include "tests/lib/disk_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define GOLDEN "tests/golden/format/peers.meta"

static const uint8_t disk_a[16] = "disk a 01234567", disk_b[16] = "disk b 01234567",
		     disk_c[16] = "disk c 01234567";

struct fixture {
	struct disk_fixture d;
	struct nodemeta meta; /* of node 1; the bootstrap nodes are 1, 2 and 3 */
	struct err e;
};

static void no_log(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

static void fixture_init(struct fixture *fx)
{
	memset(fx, 0, sizeof *fx);
	disk_fixture_init(&fx->d);
	fx->meta.node_id = 1;
	fx->meta.bootstrap_nodes = 1 << 1 | 1 << 2 | 1 << 3;
	memcpy(fx->meta.cluster_id, "cluster-0123456", 16);
}

static void on_power_loss(void *arg)
{
	*(bool *)arg = true;
}

static void open_or_fail(struct fixture *fx, struct peer_disks *disks)
{
	if (peer_disks_open(disks, fx->d.disk, &fx->meta, &fx->e))
		fail_msg("peer_disks_open: %s", fx->e.msg);
}

/* Creates a journal directory, so that the data directory no longer counts as new. */
static void create_journal_dir(struct fixture *fx)
{
	assert_int_equal(fx->d.disk->ops->mkdir(fx->d.disk, "journal", &fx->e), 0);
	assert_int_equal(fx->d.disk->ops->fsync_dir(fx->d.disk, "", &fx->e), 0);
}

static int admit(struct fixture *fx, struct peer_disks *disks, uint64_t id, const uint8_t *disk,
		 bool joined)
{
	return peer_disks_admit(disks, id, disk, joined, &fx->e);
}

static void test_file_matches_golden_bytes(void **state)
{
	static struct peer_disks disks, got;
	uint8_t bytes[PEER_DISKS_SIZE(PEER_DISKS_ROWS_STEP)], want[sizeof bytes + 1];
	struct err e;
	unsigned i;
	FILE *f;

	(void)state;
	disks.seq = 7;
	disks.self = 1;
	memcpy(disks.cluster_id, "cluster-0123456", 16);
	disks.rejected_by = 3;
	disks.peers[2].seen = true;
	memcpy(disks.peers[2].disk_id, disk_a, 16);
	disks.peers[5] = (struct peer_disk){
		.seen = true, .joined = true, .replaceable = true, .serial = 9
	};
	memcpy(disks.peers[5].disk_id, disk_b, 16);
	peer_disks_encode(&disks, bytes);
	if (getenv("QUIPU_GOLDEN")) {
		f = fopen(GOLDEN, "wb");
		assert_non_null(f);
		assert_int_equal(fwrite(bytes, 1, sizeof bytes, f), sizeof bytes);
		assert_int_equal(fclose(f), 0);
	}
	f = fopen(GOLDEN, "rb");
	assert_non_null(f);
	assert_int_equal(fread(want, 1, sizeof want, f), sizeof bytes);
	fclose(f);
	assert_memory_equal(want, bytes, sizeof bytes);
	assert_int_equal(peer_disks_decode(&got, bytes, sizeof bytes, &e), 0);
	assert_memory_equal(&got, &disks, sizeof disks);
	for (i = 0; i < sizeof bytes; i++) {
		int rv;

		bytes[i] ^= 0x10;
		rv = peer_disks_decode(&got, bytes, sizeof bytes, &e);
		assert_true(rv == ERR_CHECKSUM || rv == ERR_FORMAT || rv == ERR_VERSION);
		bytes[i] ^= 0x10;
	}
}

static void test_only_first_seen_disk_is_admitted(void **state)
{
	struct peer_disks disks;
	struct fixture fx;

	(void)state;
	fixture_init(&fx);
	open_or_fail(&fx, &disks);
	assert_int_equal(admit(&fx, &disks, 2, disk_a, false), 0);
	create_journal_dir(&fx);
	disk_fixture_restart(&fx.d);
	open_or_fail(&fx, &disks);
	assert_int_equal(admit(&fx, &disks, 2, disk_a, false), 0);
	assert_int_equal(admit(&fx, &disks, 2, disk_b, false), ERR_PERM);
	assert_non_null(strstr(fx.e.msg, "quipuctl node replace 2"));
	assert_int_equal(admit(&fx, &disks, 2, disk_b, true), ERR_PERM);
	assert_int_equal(admit(&fx, &disks, 2, disk_a, true), ERR_PERM);
	assert_int_equal(admit(&fx, &disks, 2, disk_a, false), 0);
	/* Bootstrap nodes must not have the `joined` flag, and all other nodes must have it. */
	assert_int_equal(admit(&fx, &disks, 3, disk_c, true), ERR_PERM);
	assert_int_equal(admit(&fx, &disks, 4, disk_b, false), ERR_PERM);
	assert_non_null(strstr(fx.e.msg, "--join"));
	assert_int_equal(admit(&fx, &disks, 4, disk_b, true), 0);
	/* A node that joined later has no list of bootstrap nodes to check against. */
	fx.meta.bootstrap_nodes = 0;
	open_or_fail(&fx, &disks);
	assert_int_equal(admit(&fx, &disks, 3, disk_c, false), 0);
	disk_fixture_free(&fx.d);
}

static void test_approval_admits_one_replacement(void **state)
{
	struct peer_disks disks;
	struct fixture fx;

	(void)state;
	fixture_init(&fx);
	open_or_fail(&fx, &disks);
	create_journal_dir(&fx);
	assert_int_equal(admit(&fx, &disks, 2, disk_a, false), 0);
	assert_int_equal(peer_disks_approve(&disks, 2, NULL, 1, &fx.e), 0);
	disk_fixture_restart(&fx.d);
	open_or_fail(&fx, &disks);
	/* The new disk must join instead of bootstrapping. Until then the old disk is admitted. */
	assert_int_equal(admit(&fx, &disks, 2, disk_b, false), ERR_PERM);
	assert_int_equal(admit(&fx, &disks, 2, disk_a, false), 0);
	assert_int_equal(admit(&fx, &disks, 2, disk_b, true), 0);
	assert_int_equal(admit(&fx, &disks, 2, disk_a, false), ERR_PERM);
	assert_int_equal(admit(&fx, &disks, 2, disk_c, true), ERR_PERM);
	/* An approval with a used serial number is ignored. */
	assert_int_equal(peer_disks_approve(&disks, 2, NULL, 1, &fx.e), 0);
	assert_int_equal(admit(&fx, &disks, 2, disk_c, true), ERR_PERM);
	assert_int_equal(peer_disks_approve(&disks, 2, disk_c, 2, &fx.e), 0);
	assert_int_equal(admit(&fx, &disks, 2, disk_b, true), ERR_PERM);
	assert_int_equal(admit(&fx, &disks, 2, disk_c, true), 0);
	/* A bootstrap node can be replaced even if it never connected. */
	assert_int_equal(peer_disks_approve(&disks, 3, NULL, 1, &fx.e), 0);
	assert_int_equal(admit(&fx, &disks, 3, disk_a, true), 0);
	assert_int_equal(peer_disks_approve(&disks, NODE_ID_LIMIT, NULL, 1, &fx.e), ERR_INVALID);
	assert_int_equal(peer_disks_approve(&disks, 1, NULL, 9, &fx.e), 0); /* the local node */
	disk_fixture_free(&fx.d);
}

/* A disk ID from the node table applies even before the peer's first connection. */
static void test_disk_ids_are_learned_from_node_table(void **state)
{
	struct peer_disks disks;
	struct fixture fx;

	(void)state;
	fixture_init(&fx);
	open_or_fail(&fx, &disks);
	create_journal_dir(&fx);
	assert_int_equal(peer_disks_learn(&disks, 4, disk_a, true, &fx.e), 0);
	assert_int_equal(peer_disks_check(&disks, 4, disk_b, true, &fx.e), ERR_PERM);
	assert_int_equal(admit(&fx, &disks, 2, disk_b, false), 0);
	/* It does not override a disk ID that is already recorded. */
	assert_int_equal(peer_disks_learn(&disks, 2, disk_c, false, &fx.e), 0);
	disk_fixture_restart(&fx.d);
	open_or_fail(&fx, &disks);
	assert_int_equal(admit(&fx, &disks, 2, disk_c, false), ERR_PERM);
	assert_int_equal(admit(&fx, &disks, 2, disk_b, false), 0);
	assert_int_equal(admit(&fx, &disks, 4, disk_b, true), ERR_PERM);
	assert_int_equal(admit(&fx, &disks, 4, disk_a, true), 0);
	/* peer_disks_check() records nothing. */
	assert_int_equal(peer_disks_check(&disks, 5, disk_a, true, &fx.e), 0);
	assert_int_equal(peer_disks_check(&disks, 5, disk_b, true, &fx.e), 0);
	disk_fixture_free(&fx.d);
}

static void test_rejected_bootstrap_node_rejects_all_peers(void **state)
{
	struct peer_disks disks;
	struct fixture fx;

	(void)state;
	fixture_init(&fx);
	open_or_fail(&fx, &disks);
	create_journal_dir(&fx);
	assert_int_equal(admit(&fx, &disks, 2, disk_a, false), 0);
	assert_true(peer_disks_on_rejected(&disks, 3));
	assert_int_equal(admit(&fx, &disks, 2, disk_a, false), ERR_FAULTY);
	disk_fixture_restart(&fx.d);
	open_or_fail(&fx, &disks);
	assert_int_equal(admit(&fx, &disks, 2, disk_a, false), ERR_FAULTY);
	assert_non_null(strstr(fx.e.msg, "node 3 rejected its disk"));
	disk_fixture_free(&fx.d);
	/* A joining node keeps accepting peers while it waits for approval. */
	fixture_init(&fx);
	fx.meta.bootstrap_nodes = 0;
	open_or_fail(&fx, &disks);
	assert_false(peer_disks_on_rejected(&disks, 3));
	assert_int_equal(admit(&fx, &disks, 2, disk_a, false), 0);
	disk_fixture_free(&fx.d);
}

static void test_corruption_is_repaired_or_reported(void **state)
{
	struct peer_disks disks;
	struct fixture fx;

	(void)state;
	fixture_init(&fx);
	open_or_fail(&fx, &disks);
	create_journal_dir(&fx);
	assert_int_equal(admit(&fx, &disks, 2, disk_a, false), 0);
	/* Either copy is repaired from the other. */
	assert_true(disk_sim_flip(fx.d.ds, "peers.meta", 130, 0));
	open_or_fail(&fx, &disks);
	assert_true(disk_sim_flip(fx.d.ds, "peers.meta.2", 130, 0));
	open_or_fail(&fx, &disks);
	assert_int_equal(admit(&fx, &disks, 2, disk_b, false), ERR_PERM);
	fx.meta.node_id = 2;
	assert_int_equal(peer_disks_open(&disks, fx.d.disk, &fx.meta, &fx.e), ERR_CONFIG);
	fx.meta.node_id = 1;
	assert_int_equal(fx.d.disk->ops->unlink(fx.d.disk, "peers.meta.2", &fx.e), 0);
	open_or_fail(&fx, &disks);
	assert_true(disk_sim_flip(fx.d.ds, "peers.meta", 130, 0));
	assert_true(disk_sim_flip(fx.d.ds, "peers.meta.2", 131, 0));
	assert_int_equal(peer_disks_open(&disks, fx.d.disk, &fx.meta, &fx.e), ERR_CORRUPT);
	assert_non_null(strstr(fx.e.msg, "corrupt"));
	assert_int_equal(fx.d.disk->ops->unlink(fx.d.disk, "peers.meta", &fx.e), 0);
	assert_int_equal(fx.d.disk->ops->unlink(fx.d.disk, "peers.meta.2", &fx.e), 0);
	assert_int_equal(peer_disks_open(&disks, fx.d.disk, &fx.meta, &fx.e), ERR_CORRUPT);
	assert_non_null(strstr(fx.e.msg, "missing"));
	disk_fixture_free(&fx.d);
}

/* Cuts the power at each disk operation, first of creating the file and then of admitting a peer.
 * The file must open afterwards, and a completed admission must be durable. */
static void test_updates_survive_power_loss(void **state)
{
	unsigned round;

	(void)state;
	for (round = 0; round < 2; round++) {
		uint64_t n;

		for (n = 1;; n++) {
			struct peer_disks disks;
			struct fixture fx;
			bool crashed = false;

			fixture_init(&fx);
			if (round) {
				open_or_fail(&fx, &disks);
				assert_int_equal(admit(&fx, &disks, 3, disk_c, false), 0);
			}
			disk_sim_crash_at(fx.d.ds, n, on_power_loss, &crashed);
			if (!round)
				open_or_fail(&fx, &disks);
			if (round) {
				create_journal_dir(&fx);
				assert_int_equal(admit(&fx, &disks, 2, disk_a, false), 0);
			}
			disk_sim_crash_at(fx.d.ds, 0, NULL, NULL);
			disk_fixture_restart(&fx.d);
			open_or_fail(&fx, &disks);
			/* An interrupted update may be lost, but the earlier entry must remain. */
			if (round)
				assert_int_equal(admit(&fx, &disks, 3, disk_b, false), ERR_PERM);
			if (round && !crashed)
				assert_int_equal(admit(&fx, &disks, 2, disk_b, false), ERR_PERM);
			if (round)
				assert_int_equal(admit(&fx, &disks, 2, disk_a, false), 0);
			disk_fixture_free(&fx.d);
			if (!crashed)
				break;
		}
		assert_true(n > 6);
	}
}

static void test_write_error_rejects_new_peer(void **state)
{
	struct peer_disks disks;
	struct fixture fx;

	(void)state;
	fixture_init(&fx);
	open_or_fail(&fx, &disks);
	create_journal_dir(&fx);
	disk_sim_fail_at(fx.d.ds, 2, ERR_IO);
	assert_int_equal(admit(&fx, &disks, 2, disk_a, false), ERR_IO);
	assert_non_null(strstr(fx.e.msg, "node 2"));
	assert_false(disks.peers[2].seen);
	assert_int_equal(admit(&fx, &disks, 2, disk_b, false), 0);
	disk_fixture_restart(&fx.d);
	open_or_fail(&fx, &disks);
	assert_int_equal(admit(&fx, &disks, 2, disk_b, false), 0);
	assert_int_equal(admit(&fx, &disks, 2, disk_a, false), ERR_PERM);
	disk_fixture_free(&fx.d);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_file_matches_golden_bytes),
		cmocka_unit_test(test_only_first_seen_disk_is_admitted),
		cmocka_unit_test(test_approval_admits_one_replacement),
		cmocka_unit_test(test_disk_ids_are_learned_from_node_table),
		cmocka_unit_test(test_rejected_bootstrap_node_rejects_all_peers),
		cmocka_unit_test(test_corruption_is_repaired_or_reported),
		cmocka_unit_test(test_updates_survive_power_loss),
		cmocka_unit_test(test_write_error_rejects_new_peer),
	};

	log_set_sink(no_log, NULL);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
