/* Tests the media service's state machine on a single shard: an object's life cycle, quotas,
 * expiry, retention holds, account erasure and the upload queue for the CDN origin. See
 * media/metadata/command.h for the commands and states. */
#include "media/metadata/command.h"
#include "tests/lib/fsm_fixture.h"

#define DAY_MS 86400000ull

static struct buf response_buf;
static struct rand rng;

/* Applies a media command as `account`, or as the server if `account` is 0. */
static struct result apply_media_cmd(uint64_t account, struct media_cmd cmd)
{
	struct buf b = BUF_INIT;
	struct result r;

	cmd.n = cmd.n ? cmd.n : 1;
	cmd.epoch = cmd.epoch ? cmd.epoch : 1;
	media_encode(&b, &cmd);
	r = apply_one((struct cmd){ .type = CMD_MEDIA,
				    .account = account ? account : media_routing_key(cmd.ids),
				    .device = 1,
				    .bytes = b.data,
				    .bytes_len = (uint32_t)b.len });
	buf_release(&b);
	return r;
}

static uint8_t digest[32] = "placeholder for a SHA-256 value";

/* Starts an upload with a TTL of 60 s, under a quota of 1000 bytes and 3 objects. */
static struct result create_upload(uint64_t account, const uint8_t id[16], uint64_t size)
{
	return apply_media_cmd(account, (struct media_cmd){ .op = MEDIA_CREATE,
							    .ids = id,
							    .size = size,
							    .digest = digest,
							    .ttl_s = 60,
							    .quota = 1000,
							    .objects = 3 });
}

static struct result apply_op(uint64_t account, enum media_op op, const uint8_t *ids, uint32_t n)
{
	return apply_media_cmd(account, (struct media_cmd){ .op = op, .ids = ids, .n = n });
}

static struct result media_query(uint64_t account, const void *key, size_t n)
{
	struct query q = {
		.type = QUERY_MEDIA, .account = account, .device = 1, .key_len = (uint8_t)n
	};
	struct result r;
	struct err e;

	memcpy(q.key, key, n);
	assert_int_equal(run_query(&q, &r, &response_buf, &e), 0);
	return r;
}

static struct result query_row(uint64_t account, const uint8_t id[16])
{
	uint8_t key[17] = { MEDIA_QUERY_ROW };

	memcpy(key + 1, id, 16);
	return media_query(account, key, 17);
}

/* Checks the usage of an account, or of the entire shard if `account` is 0. */
static void assert_usage(uint64_t account, uint64_t bytes, uint32_t objects, uint32_t rows)
{
	struct result r = media_query(
		account ? account : 1,
		(uint8_t[]){ account ? MEDIA_QUERY_USAGE : MEDIA_QUERY_SHARD_USAGE }, 1);

	assert_int_equal(get_u64(r.records), bytes);
	assert_int_equal(get_u32(r.records + 8), objects);
	assert_int_equal(get_u32(r.records + 12), rows);
}

/* Returns the number of objects that have expired by now. */
static unsigned count_expired(void)
{
	uint8_t key[9] = { MEDIA_QUERY_EXPIRED };

	put_u64(key + 1, fx->time_ms);
	return (unsigned)(media_query(1, key, 9).records_len / 16);
}

/* Applies a sweep command and returns true if the object may be deleted. */
static bool sweep(const uint8_t id[16])
{
	struct result r = apply_op(0, MEDIA_SWEEP, id, 1);

	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.records_len, 1);
	return r.records[0];
}

static uint32_t state_of(const uint8_t id[16])
{
	uint8_t key[17] = { MEDIA_QUERY_STATES };

	memcpy(key + 1, id, 16);
	return media_query(1, key, 17).records[0];
}

static bool count_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	(void)key;
	(void)klen;
	(void)val;
	(void)len;
	return ++*(unsigned *)arg;
}

static unsigned n_rows(unsigned table)
{
	unsigned n = 0;
	struct err e;

	assert_int_equal(row_walk(fx->m.store, table, count_row, &n, &e), 0);
	return n;
}

static void assert_tables_empty(void)
{
	assert_int_equal(n_rows(T_MEDIA), 0);
	assert_int_equal(n_rows(T_MEDIA_BY_OWNER), 0);
	assert_int_equal(n_rows(T_MEDIA_BY_EXPIRY), 0);
	assert_int_equal(n_rows(T_MEDIA_USAGE), 0);
	assert_true(n_rows(T_ORIGIN_QUEUE) <= 1); /* the queue's position counter may remain */
	assert_int_equal(n_rows(T_ORIGIN_FAILED_UPLOAD), 0);
}

static void apply_retention_op(unsigned op, uint64_t account, bool on)
{
	struct cmd c = { .type = CMD_RETAIN, .account = account };

	c.retain = (struct cmd_retain){ .op = op };
	c.hold = on;
	assert_int_equal(apply_one(c).status, ST_OK);
}

static int media_setup(void **state)
{
	setup(state);
	add_users();
	rand_seeded(&rng, 5);
	return 0;
}

/* ---- object life cycle --------------------------------------------------------------- */

static void test_object_id_must_match_owner_slot(void **state)
{
	uint8_t id[16], other[16];
	char name[33];

	(void)state;
	media_id_generate(id, BOB, &rng);
	assert_true(media_id_matches_slot(id, BOB));
	assert_false(media_id_matches_slot(id, ALICE));
	media_id_format(name, id);
	assert_true(media_id_parse(other, name));
	assert_memory_equal(id, other, 16);
	name[31] = 'G';
	assert_false(media_id_parse(other, name));
	assert_int_equal(create_upload(ALICE, id, 1).status, ST_BAD_REQUEST);
}

static void test_object_life_cycle(void **state)
{
	uint8_t id[16];
	struct result r;

	(void)state;
	media_id_generate(id, BOB, &rng);
	r = create_upload(BOB, id, 700);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.time_ms, fx->time_ms + 60000);
	assert_true(create_upload(BOB, id, 700).dup); /* a retry after a lost response */
	assert_int_equal(create_upload(BOB, id, 701).status, ST_EXISTS);
	r = query_row(BOB, id);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.epoch, 1);
	assert_int_equal(get_u64(r.records + MR_SIZE), 700);
	assert_memory_equal(r.records + MR_DIGEST, digest, 32);
	assert_int_equal(get_u32(r.records + MR_STATE), MEDIA_PENDING);
	assert_int_equal(query_row(ALICE, id).status, ST_NOT_FOUND);
	assert_int_equal(apply_op(ALICE, MEDIA_FINISH, id, 1).status, ST_NOT_FOUND);
	r = apply_op(BOB, MEDIA_FINISH, id, 1);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.time_ms, fx->time_ms + 31 * DAY_MS);
	assert_true(apply_op(BOB, MEDIA_FINISH, id, 1).dup);
	assert_int_equal(state_of(id), MEDIA_FINAL);
	assert_usage(BOB, 700, 1, 1);
	assert_int_equal(apply_op(ALICE, MEDIA_DROP, id, 1).status, ST_NOT_FOUND);
	assert_int_equal(count_expired(), 0);
	assert_int_equal(apply_op(BOB, MEDIA_DROP, id, 1).status, ST_OK);
	assert_int_equal(apply_op(BOB, MEDIA_FINISH, id, 1).status, ST_GONE);
	assert_usage(BOB, 0, 0, 1);
	assert_int_equal(count_expired(), 1);
	assert_true(sweep(id));
	assert_int_equal(apply_op(0, MEDIA_DELETED, id, 1).status, ST_OK);
	assert_int_equal(state_of(id), MEDIA_NONE);
	assert_tables_empty();
}

static void test_byte_and_object_quotas_are_enforced(void **state)
{
	uint8_t id[4][16];
	unsigned i;

	(void)state;
	for (i = 0; i < 4; i++)
		media_id_generate(id[i], BOB, &rng);
	assert_int_equal(create_upload(BOB, id[0], 1001).status, ST_MEDIA_QUOTA);
	assert_int_equal(create_upload(BOB, id[0], 600).status, ST_OK);
	assert_int_equal(create_upload(BOB, id[1], 401).status, ST_MEDIA_QUOTA);
	assert_int_equal(create_upload(BOB, id[1], 401).n, 400); /* remaining quota */
	assert_int_equal(create_upload(BOB, id[1], 400).status, ST_OK);
	assert_int_equal(create_upload(BOB, id[2], 0).status, ST_OK);
	/* The object limit is reached. */
	assert_int_equal(create_upload(BOB, id[3], 0).status, ST_MEDIA_QUOTA);
	assert_usage(0, 1000, 3, 3);
	assert_int_equal(apply_op(BOB, MEDIA_DROP, id[0], 1).status, ST_OK);
	assert_int_equal(create_upload(BOB, id[3], 600).status, ST_OK);
	assert_usage(BOB, 1000, 3, 4);
}

static void test_unfinished_upload_expires(void **state)
{
	uint8_t id[16];

	(void)state;
	media_id_generate(id, BOB, &rng);
	create_upload(BOB, id, 10);
	assert_false(sweep(id));
	assert_int_equal(apply_op(0, MEDIA_DELETED, id, 1).status, ST_OK);
	assert_int_equal(state_of(id), MEDIA_PENDING); /* ignored without a successful sweep */
	fx->time_ms += 59999;
	assert_int_equal(count_expired(), 0);
	fx->time_ms++;
	assert_int_equal(count_expired(), 1);
	assert_true(sweep(id));
	assert_int_equal(apply_op(BOB, MEDIA_FINISH, id, 1).status, ST_GONE);
	restart(true);
	/* An interrupted deletion resumes after the restart. */
	assert_int_equal(count_expired(), 1);
	assert_true(sweep(id));
	apply_op(0, MEDIA_DELETED, id, 1);
	assert_tables_empty();
}

static void test_hold_postpones_deletion(void **state)
{
	uint8_t id[16];

	(void)state;
	media_id_generate(id, BOB, &rng);
	create_upload(BOB, id, 10);
	apply_retention_op(RETAIN_HOLD, BOB, true);
	apply_op(BOB, MEDIA_DROP, id, 1);
	assert_int_equal(count_expired(), 1);
	assert_false(sweep(id));
	assert_int_equal(count_expired(), 0); /* postponed by one day */
	apply_retention_op(RETAIN_HOLD, BOB, false);
	fx->time_ms += DAY_MS;
	assert_int_equal(count_expired(), 1);
	assert_true(sweep(id));
}

static void test_account_erasure_expires_its_objects(void **state)
{
	uint8_t ids[3 * 16];
	unsigned i;

	(void)state;
	for (i = 0; i < 3; i++) {
		media_id_generate(ids + 16 * i, BOB, &rng);
		assert_int_equal(create_upload(BOB, ids + 16 * i, i).status, ST_OK);
	}
	apply_op(BOB, MEDIA_FINISH, ids, 1);
	checkpoint();
	apply_retention_op(RETAIN_ERASE, BOB, false);
	assert_int_equal(create_upload(BOB, ids, 1).status, ST_DEVICE_REMOVED);
	assert_int_equal(count_expired(), 3);
	for (i = 0; i < 3; i++)
		assert_true(sweep(ids + 16 * i));
	assert_int_equal(apply_op(0, MEDIA_DELETED, ids, 2).status, ST_OK);
	/* The last object may be listed twice, for its expiry and for the erasure. */
	assert_true(count_expired() >= 1);
	assert_int_equal(apply_op(0, MEDIA_DELETED, ids + 32, 1).status, ST_OK);
	assert_tables_empty();
}

/* ---- CDN origin ---------------------------------------------------------------------- */

/* Returns the number of origin queue entries for `action` after position *after. If there are any,
 * stores the first one's position in *after and its object ID in `id`. */
static unsigned read_origin_queue(enum origin_action action, uint64_t *after, uint8_t id[16])
{
	uint8_t key[10] = { MEDIA_QUERY_ORIGIN_QUEUE, (uint8_t)action };
	struct result r;

	put_u64(key + 2, *after);
	r = media_query(1, key, sizeof key);
	assert_int_equal((r.records_len - 8) % ORIGIN_ENTRY_SIZE, 0);
	if (r.records_len > 8) {
		assert_true(get_u64(r.records + 8 + ORIGIN_ENTRY_POSITION) <= get_u64(r.records));
		*after = get_u64(r.records + 8 + ORIGIN_ENTRY_POSITION);
		memcpy(id, r.records + 8 + ORIGIN_ENTRY_ID, 16);
		assert_memory_equal(r.records + 8 + ORIGIN_ENTRY_ROW + MR_DIGEST, digest, 32);
	}
	return (unsigned)((r.records_len - 8) / ORIGIN_ENTRY_SIZE);
}

static void assert_origin_counts(uint64_t uploads, uint64_t deletes, uint64_t stuck)
{
	struct result r = media_query(1, (uint8_t[]){ MEDIA_QUERY_ORIGIN_STATUS }, 1);

	assert_int_equal(get_u64(r.records), uploads);
	assert_int_equal(get_u64(r.records + 8), deletes);
	assert_int_equal(get_u64(r.records + 16), stuck);
	assert_int_equal(!get_u64(r.records + 24), !uploads);
}

static enum media_location location_of(const uint8_t id[16])
{
	uint8_t key[17] = { MEDIA_QUERY_LOCATIONS };

	memcpy(key + 1, id, 16);
	return (enum media_location)media_query(1, key, 17).records[0];
}

/* Creates and finishes n uploads. */
static void create_finished_objects(uint8_t *ids, unsigned n)
{
	unsigned i;

	for (i = 0; i < n; i++) {
		media_id_generate(ids + 16 * i, BOB, &rng);
		assert_int_equal(create_upload(BOB, ids + 16 * i, i).status, ST_OK);
		assert_int_equal(apply_op(BOB, MEDIA_FINISH, ids + 16 * i, 1).status, ST_OK);
	}
}

static void test_origin_upload_and_deletion_are_queued(void **state)
{
	uint8_t ids[2 * 16], id[16];
	struct result r;
	uint64_t position = 0;

	(void)state;
	assert_origin_counts(0, 0, 0);
	create_finished_objects(ids, 2);
	restart(true);
	assert_origin_counts(2, 0, 0);
	assert_int_equal(read_origin_queue(ORIGIN_UPLOAD, &position, id), 2);
	assert_memory_equal(id, ids, 16); /* in the order in which they were finished */
	assert_int_equal(read_origin_queue(ORIGIN_UPLOAD, &position, id), 1);
	assert_memory_equal(id, ids + 16, 16);
	assert_int_equal(read_origin_queue(ORIGIN_UPLOAD, &position, id), 0);
	assert_int_equal(location_of(id), LOCATION_STORE);
	r = apply_op(0, MEDIA_UPLOADED, ids, 2);
	assert_int_equal(r.records_len, 2);
	assert_true(r.records[0] && r.records[1]);
	assert_int_equal(location_of(id), LOCATION_ORIGIN);
	assert_origin_counts(0, 0, 0);

	apply_op(BOB, MEDIA_DROP, ids, 1);
	assert_true(sweep(ids));
	assert_int_equal(apply_op(0, MEDIA_STORE_DELETED, ids, 1).status, ST_OK);
	assert_usage(BOB, 1, 1, 1); /* the quota is released without waiting for the origin */
	assert_int_equal(count_expired(), 0);
	assert_origin_counts(0, 1, 0);
	assert_int_equal(state_of(ids), MEDIA_ORIGIN_DELETE);
	assert_false(sweep(ids));
	/* An upload that completes after the deletion is rejected, so the uploader must undo it. */
	assert_false(apply_op(0, MEDIA_UPLOADED, ids, 1).records[0]);
	position = 0;
	assert_int_equal(read_origin_queue(ORIGIN_DELETE, &position, id), 1);
	assert_memory_equal(id, ids, 16);
	apply_op(0, MEDIA_DELETED, ids, 1);
	assert_int_equal(state_of(ids), MEDIA_NONE);
	assert_false(apply_op(0, MEDIA_UPLOADED, ids, 1).records[0]);

	apply_op(BOB, MEDIA_DROP, ids + 16, 1);
	sweep(ids + 16);
	apply_op(0, MEDIA_DELETED, ids + 16, 1); /* as when no origin is configured */
	assert_origin_counts(0, 0, 0);
	assert_tables_empty();
}

static void test_stuck_origin_upload_can_be_requeued(void **state)
{
	static const char reason[] = "object name already exists";
	uint8_t ids[2 * 16], id[16], key[17] = { MEDIA_QUERY_STUCK };
	struct media_cmd cmd = { .op = MEDIA_STUCK,
				 .ids = ids,
				 .objects = 8,
				 .reason = reason,
				 .reason_len = sizeof reason - 1 };
	uint64_t position = 0;
	struct result r;

	(void)state;
	create_finished_objects(ids, 2);
	assert_int_equal(apply_media_cmd(0, cmd).status, ST_OK);
	apply_media_cmd(0, cmd); /* a retry after a lost response */
	assert_origin_counts(1, 0, 1);
	assert_int_equal(location_of(ids), LOCATION_STUCK);
	restart(true);
	r = media_query(1, key, sizeof key);
	assert_int_equal(r.records_len, 16 + 8 + 4 + 1 + sizeof reason - 1);
	assert_memory_equal(r.records, ids, 16);
	assert_int_equal(get_u32(r.records + 24), 8);
	assert_memory_equal(r.records + 29, reason, sizeof reason - 1);
	assert_int_equal(apply_op(0, MEDIA_REQUEUE, ids, 2).n, 2);
	assert_origin_counts(2, 0, 0);
	assert_int_equal(read_origin_queue(ORIGIN_UPLOAD, &position, id), 2);
	assert_true(position > 2); /* requeued objects get new positions */
	apply_media_cmd(0, cmd);
	apply_op(BOB, MEDIA_DROP, ids, 1);
	apply_op(BOB, MEDIA_DROP, ids + 16, 1);
	assert_origin_counts(0, 0, 0);
	assert_int_equal(apply_op(0, MEDIA_REQUEUE, ids, 2).n, 0);
	apply_media_cmd(0, cmd);
	sweep(ids);
	sweep(ids + 16);
	apply_op(0, MEDIA_DELETED, ids, 2);
	assert_tables_empty();
}

static void test_listing_pages_in_id_order(void **state)
{
	uint8_t id[16], key[17] = { MEDIA_QUERY_LIST };
	struct result r;
	unsigned i;

	(void)state;
	for (i = 0; i < 3; i++) {
		media_id_generate(id, BOB, &rng);
		create_upload(BOB, id, i);
	}
	checkpoint();
	for (i = 0; i < 3; i++) {
		r = media_query(1, key, 17);
		assert_int_equal(r.records_len, (3 - i) * (16 + MEDIA_ROW));
		assert_true(memcmp(key + 1, r.records, 16) < 0);
		memcpy(key + 1, r.records, 16);
	}
	assert_int_equal(media_query(1, key, 17).records_len, 0);
}

static void test_malformed_commands_are_rejected(void **state)
{
	static const uint8_t two[32] = { 1, 2, 3 };
	struct buf b = BUF_INIT;
	struct media_cmd cmd = { .op = MEDIA_DROP, .ids = two, .n = 2 };

	(void)state;
	media_encode(&b, &cmd);
	assert_false(media_decode(&cmd, b.data, b.len)); /* DROP takes only one ID */
	b.data[0] = MEDIA_SWEEP;
	assert_true(media_decode(&cmd, b.data, b.len));
	assert_false(media_decode(&cmd, b.data, b.len - 1));
	b.data[0] = MEDIA_CREATE;
	assert_false(media_decode(&cmd, b.data, b.len)); /* CREATE requires a digest */
	b.data[0] = MEDIA_OPS;
	assert_false(media_decode(&cmd, b.data, b.len));
	buf_release(&b);
	assert_int_equal(apply_op(BOB, MEDIA_OPS, two, 1).status, ST_BAD_REQUEST);
}

#undef T
#define T(name) cmocka_unit_test_setup_teardown(test_##name, media_setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(object_id_must_match_owner_slot),
		T(object_life_cycle),
		T(origin_upload_and_deletion_are_queued),
		T(stuck_origin_upload_can_be_requeued),
		T(byte_and_object_quotas_are_enforced),
		T(unfinished_upload_expires),
		T(hold_postpones_deletion),
		T(account_erasure_expires_its_objects),
		T(listing_pages_in_id_order),
		T(malformed_commands_are_rejected),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
