/* Tests that media objects follow their owner to another shard. The media service, with its garbage
 * collector and CDN uploads, runs on a simulated cluster of three nodes and two shards. */
#include "base/server/conf.h"
#include "media/cdn/origin.h"
#include "media/metadata/fsm.h"
#include "media/service.h"
#include "services/client.h"
#include "tests/lib/fsm_driver.h"
#include "tests/lib/media_store_sim.h"
#include "tests/lib/slot_moves.h"

enum { OWNER = 22, SIZE = 400, QUOTA = 1000 };

static struct conf conf;
static struct store_sim store, origin;
static struct media_service *services[4];
static struct rand rng;
static const uint8_t digest[SHA256_LEN];
static uint32_t source, target;

static struct {
	bool done;
	int status;
	uint8_t last_byte;
} response;

static void on_result(struct service_call *call, int status, const struct fsm_result *r)
{
	(void)call;
	response.done = true;
	response.status = status ? status : r->status;
	response.last_byte = !status && r->len ? r->data[r->len - 1] : 0;
}

static bool responded(void)
{
	return response.done;
}

static int propose(uint32_t shard, const struct cmd *cmd)
{
	struct service_call call = { .cb = on_result };

	response.done = false;
	service_propose(node_client(cluster->nodes[3].node), shard, cmd, &call);
	sim_cluster_poll(cluster, 3);
	assert_true(run_until(responded, 5 * S));
	return response.status;
}

static int propose_media(uint32_t shard, struct cmd cmd)
{
	propose(shard, &cmd);
	return response.status;
}

static int create(uint8_t id[MEDIA_ID])
{
	media_id_generate(id, OWNER, &rng);
	return propose_media(owner_of(OWNER),
			     OP_CMD(media_create, { OWNER, 1, 1 }, { BYTES_16(id) }, SIZE, 3600,
				    QUOTA, 10, { BYTES_32(digest) }, .backup = false));
}

static void finish(const uint8_t *id, uint64_t ttl_s)
{
	char name[MEDIA_NAME_SIZE];

	media_id_format(name, id);
	store_sim_put(&store, name, SIZE, digest);
	assert_int_equal(propose_media(owner_of(OWNER),
				       OP_CMD(media_finish, OWNER, { BYTES_16(id) }, ttl_s)),
			 ST_OK);
}

/* Garbage collection runs only during this call. */
static void collect_for(unsigned seconds)
{
	const uint64_t end_us = cluster->sim.now_us + seconds * S;

	while (cluster->sim.now_us < end_us && sim_cluster_step(cluster))
		for (unsigned i = 1; i <= 3; i++)
			media_service_tick(services[i], clock_ms(&cluster->nodes[i].clock));
	assert_string_equal(cluster->failure, "");
}

static bool reject_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	(void)key;
	(void)val;
	(void)len;
	if (klen > 1) /* the counters of the origin queue remain */
		fail_msg("a row of table %u was left behind", *(unsigned *)arg);
	return true;
}

static void assert_no_media_rows(uint32_t shard)
{
	struct origin_counts counts;
	struct err e;

	for (unsigned table = T_MEDIA_HELD; table <= T_ORIGIN_FAILED_UPLOAD; table++)
		assert_int_equal(row_walk(fsm_of(shard)->store, table, reject_row, &table, &e), 0);
	origin_fsm_counts(fsm_of(shard), &counts);
	assert_int_equal(counts.uploads | counts.deletions | counts.stuck, 0);
}

static bool ready(void)
{
	for (unsigned i = 1; i <= 3; i++)
		if (!node_ready(cluster->nodes[i].node))
			return false;
	return true;
}

static int start_cluster(void **state)
{
	(void)state;
	start_three_nodes(5, 2, false);
	assert_true(run_until(ready, 20 * S));
	rand_seeded(&rng, 1);
	store_sim_init(&store, &cluster->sim, 1);
	store_sim_init(&origin, &cluster->sim, 2);
	conf.media.gc_interval_s = conf.media.orphan_scan_interval_s = 1;
	conf.media.origin_max_attempts = 1000;
	for (unsigned i = 1; i <= 3; i++) {
		struct origin_config cfg = { .node = cluster->nodes[i].node,
					     .clock = node_env(cluster->nodes[i].node)->clock,
					     .from = store_sim_for_node(&store, i),
					     .to = store_sim_for_node(&origin, i),
					     .retry_ms = 200,
					     .retry_max_ms = 1000 };

		services[i] = media_service_attach(&conf, &cfg);
	}
	source = owner_of(OWNER);
	target = 1 - source;
	assert_int_equal(propose(source, (struct cmd[]){ OP_CMD(account_add, OWNER) }), 0);
	assert_int_equal(propose(source, (struct cmd[]){ OP_CMD(device_add, OWNER) }), 0);
	return 0;
}

static int stop_cluster(void **state)
{
	for (unsigned i = 1; i <= 3; i++)
		media_service_detach(services[i], false);
	teardown(state);
	store_sim_release(&store);
	store_sim_release(&origin);
	return 0;
}

static void test_uploads_quota_and_expiry_continue_at_the_target(void **state)
{
	uint8_t queued[MEDIA_ID], unfinished[MEDIA_ID], excess[MEDIA_ID];

	(void)state;
	origin.down = true;
	assert_int_equal(create(queued), ST_OK);
	finish(queued, 20);
	assert_int_equal(create(unfinished), ST_OK);
	move_key(OWNER, target);
	assert_no_media_rows(source);
	assert_int_equal(create(excess), ST_MEDIA_QUOTA);
	finish(unfinished, 20);
	origin.down = false;
	collect_for(8);
	assert_int_equal(store.n, 2);
	assert_int_equal(origin.n, 2);

	move_key(OWNER, source);
	collect_for(20);
	assert_int_equal(store.n + origin.n, 0);
	assert_no_media_rows(source);
	assert_no_media_rows(target);
}

static void test_former_shard_never_reports_a_moved_object_as_garbage(void **state)
{
	uint8_t id[MEDIA_ID];

	(void)state;
	assert_int_equal(create(id), ST_OK);
	finish(id, 3600);
	/* A missing account row counts as an erasure, and the purge deletes that row. */
	start_move(OWNER, target);
	while (!move_finished()) {
		assert_true(cluster->sim.now_us < 60 * S);
		if (propose_media(source, OP_CMD(media_sweep, { id, MEDIA_ID })) != ERR_MOVED)
			assert_int_equal(response.status, ST_OK);
		assert_false(response.last_byte);
	}
	assert_int_equal(READ(fsm_of(source), media_get_states, { id, MEDIA_ID }).status, ST_MOVED);
	/* A copy to the origin that ends after the move must not be rolled back. */
	assert_int_equal(propose_media(source, OP_CMD(media_mark_uploaded, { id, MEDIA_ID })),
			 ST_OK);
	assert_true(response.last_byte);
}

static void test_stuck_upload_can_be_retried_at_the_target(void **state)
{
	struct origin_counts counts;
	uint8_t id[MEDIA_ID];

	(void)state;
	origin.down = true;
	assert_int_equal(create(id), ST_OK);
	finish(id, 3600);
	assert_int_equal(propose_media(source, OP_CMD(media_mark_stuck, .id = { BYTES_16(id) })),
			 ST_OK);
	move_key(OWNER, target);
	assert_no_media_rows(source);
	origin_fsm_counts(fsm_of(target), &counts);
	assert_int_equal(counts.stuck, 1);
	origin.down = false;
	assert_int_equal(propose_media(target, OP_CMD(media_requeue, { id, MEDIA_ID })), ST_OK);
	collect_for(5);
	assert_int_equal(origin.n, 1);
	origin_fsm_counts(fsm_of(target), &counts);
	assert_int_equal(counts.stuck, 0);
}

static void test_target_deletes_the_objects_of_an_account_erased_before_the_move(void **state)
{
	const struct cmd erase = OP_CMD(account_erase, .account = OWNER);
	uint8_t id[MEDIA_ID];

	(void)state;
	assert_int_equal(create(id), ST_OK);
	finish(id, 3600);
	assert_int_equal(propose(source, &erase), ST_OK);
	move_key(OWNER, target);
	assert_int_equal(store.n, 1);
	collect_for(5);
	assert_int_equal(store.n + origin.n, 0);
	assert_no_media_rows(source);
	assert_no_media_rows(target);
}

static void test_consumer_commands_do_not_prolong_the_pause(void **state)
{
	uint64_t start_us;
	uint8_t id[MEDIA_ID];

	(void)state;
	assert_int_equal(create(id), ST_OK);
	finish(id, 3600);
	start_move(OWNER, target);
	for (start_us = cluster->sim.now_us; !move_switched();) {
		assert_true(cluster->sim.now_us < start_us + S / 2);
		propose_media(source, OP_CMD(media_mark_uploaded, { id, MEDIA_ID }));
	}
}

#define T(name) cmocka_unit_test_setup_teardown(test_##name, start_cluster, stop_cluster)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(uploads_quota_and_expiry_continue_at_the_target),
		T(former_shard_never_reports_a_moved_object_as_garbage),
		T(consumer_commands_do_not_prolong_the_pause),
		T(stuck_upload_can_be_retried_at_the_target),
		T(target_deletes_the_objects_of_an_account_erased_before_the_move),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
