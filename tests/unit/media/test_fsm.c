/* Tests the media service's state machine on a single shard: an object's life cycle, quotas,
 * expiry, retention holds, account erasure and the upload queue for the CDN origin. See
 * media/metadata/command.h for the commands and states. */
#include "consensus/fsm/policy.h"
#include "media/metadata/command.h"
#include "tests/lib/fsm_fixture.h"

#define DAY_MS 86400000ull

static struct rand rng;

static uint8_t digest[32] = "placeholder for a SHA-256 value";

/* Starts an upload with a TTL of 60 s, under a quota of 1000 bytes and 3 objects. */
static struct media_create_response create_upload(uint64_t account, const uint8_t id[16],
						  uint64_t size)
{
	return RUN(media_create, { account, 1, 1 }, { BYTES_16(id) }, size, 60, 1000, 3,
		   { BYTES_32(digest) }, .backup = false);
}

static struct media_finish_response finish(uint64_t account, const uint8_t *id)
{
	return RUN(media_finish, account, { BYTES_16(id) }, 0);
}

static struct media_drop_response drop(uint64_t account, const uint8_t *id)
{
	return RUN(media_drop, { account, 1, 1 }, { BYTES_16(id) });
}

static struct media_mark_deleted_response mark_deleted(const uint8_t *ids, size_t n)
{
	return RUN(media_mark_deleted, { ids, n * MEDIA_ID }, .everywhere = true);
}

static struct media_get_response query_row(uint64_t account, const uint8_t id[16])
{
	return RUN(media_get, { account, 1, 1 }, { BYTES_16(id) });
}

/* Checks the usage of an account, or of the entire shard if `account` is 0. */
static void assert_usage(uint64_t account, uint64_t bytes, uint32_t objects, uint32_t rows)
{
	struct media_get_usage_response r = RUN(media_get_usage, account);

	assert_int_equal(r.bytes, bytes);
	assert_int_equal(r.objects, objects);
	assert_int_equal(r.rows, rows);
}

/* Returns the number of objects that have expired by now. */
static unsigned count_expired(void)
{
	return (unsigned)(RUN(media_get_expired, fx->time_ms).ids.len / MEDIA_ID);
}

/* Applies a sweep command and returns true if the object may be deleted. */
static bool sweep(const uint8_t id[16])
{
	struct media_sweep_response r = RUN(media_sweep, { id, MEDIA_ID });

	assert_int_equal(r.status, ST_OK);
	assert_int_equal(r.deletable.len, 1);
	return r.deletable.data[0];
}

static uint32_t state_of(const uint8_t id[16])
{
	return RUN(media_get_states, { id, MEDIA_ID }).states[0];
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
	assert_int_equal(n_rows(T_MEDIA_HELD), 0);
	assert_true(n_rows(T_ORIGIN_QUEUE) <= 1); /* the queue's position counter may remain */
	assert_int_equal(n_rows(T_ORIGIN_FAILED_UPLOAD), 0);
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
	struct media_create_response created;
	struct media_finish_response finished;
	struct media_get_response r;

	(void)state;
	media_id_generate(id, BOB, &rng);
	created = create_upload(BOB, id, 700);
	assert_int_equal(created.status, ST_OK);
	assert_int_equal(created.expires_ms, fx->time_ms + 60000);
	assert_true(create_upload(BOB, id, 700).dup); /* a retry after a lost response */
	assert_int_equal(create_upload(BOB, id, 701).status, ST_EXISTS);
	r = query_row(BOB, id);
	assert_int_equal(r.status, ST_OK);
	assert_int_equal(RUN(media_get, { BOB, 1, 2 }, { BYTES_16(id) }).status, ST_DEVICE_REMOVED);
	assert_int_equal(r.size, 700);
	assert_memory_equal(r.digest, digest, 32);
	assert_int_equal(r.state, MEDIA_PENDING);
	assert_int_equal(query_row(ALICE, id).status, ST_NOT_FOUND);
	assert_int_equal(finish(ALICE, id).status, ST_NOT_FOUND);
	finished = finish(BOB, id);
	assert_int_equal(finished.status, ST_OK);
	assert_int_equal(finished.expires_ms, fx->time_ms + 31 * DAY_MS);
	assert_true(finish(BOB, id).dup);
	assert_int_equal(state_of(id), MEDIA_FINAL);
	assert_usage(BOB, 700, 1, 1);
	assert_int_equal(drop(ALICE, id).status, ST_NOT_FOUND);
	assert_int_equal(count_expired(), 0);
	assert_int_equal(drop(BOB, id).status, ST_OK);
	assert_int_equal(finish(BOB, id).status, ST_GONE);
	assert_usage(BOB, 0, 0, 1);
	assert_int_equal(count_expired(), 1);
	assert_true(sweep(id));
	assert_int_equal(mark_deleted(id, 1).status, ST_OK);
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
	assert_int_equal(create_upload(BOB, id[1], 401).remaining_bytes, 400); /* remaining quota */
	assert_int_equal(create_upload(BOB, id[1], 400).status, ST_OK);
	assert_int_equal(create_upload(BOB, id[2], 0).status, ST_OK);
	/* The object limit is reached. */
	assert_int_equal(create_upload(BOB, id[3], 0).status, ST_MEDIA_QUOTA);
	assert_usage(0, 1000, 3, 3);
	assert_int_equal(drop(BOB, id[0]).status, ST_OK);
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
	assert_int_equal(mark_deleted(id, 1).status, ST_OK);
	assert_int_equal(state_of(id), MEDIA_PENDING); /* ignored without a successful sweep */
	fx->time_ms += 59999;
	assert_int_equal(count_expired(), 0);
	fx->time_ms++;
	assert_int_equal(count_expired(), 1);
	assert_true(sweep(id));
	assert_int_equal(finish(BOB, id).status, ST_GONE);
	restart(true);
	/* An interrupted deletion resumes after the restart. */
	assert_int_equal(count_expired(), 1);
	assert_true(sweep(id));
	mark_deleted(id, 1);
	assert_tables_empty();
}

/* Applies a policy that holds only `account`, or none if that is 0. */
static void set_held(uint64_t account)
{
	struct retention_policy policy = { policy_status(&fx->m).version + 1, TTL_MAX_S * 1000ull,
					   .held = bytes_of(&account, account ? 8 : 0) };

	assert_int_equal(apply_one(SYSTEM_CMD(POLICY, .policy = policy)).status, ST_OK);
}

/* Sweeps a deleted object, and returns the held copy that it needs. */
static struct media_held_copy sweep_held(const uint8_t id[16])
{
	struct media_sweep_response r = RUN(media_sweep, { id, MEDIA_ID });
	struct media_held_copy copy;

	assert_true(r.deletable.data[0]);
	assert_true(media_held_copy_next(&r.copies, &copy) && !r.copies.len);
	assert_memory_equal(copy.original, id, MEDIA_ID);
	return copy;
}

static void create_under_hold(uint8_t id[16], uint64_t size)
{
	set_held(BOB);
	media_id_generate(id, BOB, &rng);
	assert_int_equal(create_upload(BOB, id, size).status, ST_OK);
	assert_int_equal(finish(BOB, id).status, ST_OK);
}

static void test_hold_keeps_a_copy_of_a_deleted_object_until_its_release(void **state)
{
	struct media_held_copy copy, again;
	uint8_t id[16];

	(void)state;
	create_under_hold(id, 10);
	drop(BOB, id);
	copy = sweep_held(id);
	assert_memory_not_equal(copy.id, id, MEDIA_ID);
	assert_true(media_id_matches_slot(copy.id, BOB));
	assert_int_equal(state_of(copy.id), MEDIA_HELD_PENDING);
	restart(true);
	again = sweep_held(id);
	assert_memory_equal(again.id, copy.id, MEDIA_ID);
	mark_deleted(id, 1);
	assert_int_equal(query_row(BOB, id).status, ST_NOT_FOUND);
	assert_usage(BOB, 0, 0, 0);
	assert_int_equal(RUN(media_get_usage, BOB).held_bytes, 10);

	fx->time_ms += 1000 * DAY_MS;
	assert_int_equal(count_expired(), 0);
	assert_false(sweep(copy.id));
	drop(BOB, copy.id);
	mark_deleted(copy.id, 1);
	assert_int_equal(state_of(copy.id), MEDIA_HELD);
	set_held(0);
	assert_int_equal(count_expired(), 1);
	assert_true(sweep(copy.id));
	set_held(BOB); /* too late, because the bytes may be gone */
	assert_int_equal(count_expired(), 1);
	mark_deleted(copy.id, 1);
	assert_tables_empty();
}

static void test_hold_keeps_the_finished_objects_of_an_erased_account(void **state)
{
	uint8_t ids[2 * 16];

	(void)state;
	create_under_hold(ids, 10);
	media_id_generate(ids + 16, BOB, &rng);
	create_upload(BOB, ids + 16, 20);
	assert_int_equal(RUN(account_erase, .account = BOB).status, ST_OK);
	assert_int_equal(count_expired(), 2);
	sweep_held(ids);
	assert_true(sweep(ids + 16));
	mark_deleted(ids, 2);
	assert_int_equal(count_expired(), 0);
	assert_int_equal(RUN(media_get_expired, fx->time_ms).held_bytes, 10);
}

static void test_release_before_the_copy_is_stored_cancels_it(void **state)
{
	struct media_held_copy copy;
	uint8_t id[16];

	(void)state;
	create_under_hold(id, 10);
	drop(BOB, id);
	copy = sweep_held(id);
	set_held(0);
	assert_int_equal(count_expired(), 2);
	assert_true(sweep(copy.id));
	assert_int_equal(RUN(media_sweep, { id, MEDIA_ID }).copies.len, 0);
	mark_deleted(id, 1);
	mark_deleted(copy.id, 1);
	assert_tables_empty();
}

static void test_repeated_upload_of_an_object_is_kept_once(void **state)
{
	uint8_t id[16];

	(void)state;
	create_under_hold(id, 10);
	drop(BOB, id);
	mark_deleted(id, 1);
	assert_false(create_upload(BOB, id, 10).dup);
	finish(BOB, id);
	drop(BOB, id);
	assert_int_equal(RUN(media_sweep, { id, MEDIA_ID }).copies.len, 0);
	assert_int_equal(RUN(media_get_usage, BOB).held_objects, 1);
}

static void test_held_copies_are_listed_in_pages(void **state)
{
	struct media_list_held_request req = { .account = BOB };
	struct media_held_copy copy;
	unsigned listed = 0;
	uint8_t id[16];

	(void)state;
	set_held(BOB);
	for (unsigned i = 0; i < MEDIA_IDS_MAX + 10; i++) {
		media_id_generate(id, BOB, &rng);
		queue_cmd(OP_CMD(media_create, { BOB, 1, 1 }, { BYTES_16(id) }, 1, 60, 1000, 3,
				 { BYTES_32(digest) }, .backup = false));
		queue_cmd(OP_CMD(media_finish, BOB, { BYTES_16(id) }, 0));
		queue_cmd(OP_CMD(media_drop, { BOB, 1, 1 }, { BYTES_16(id) }));
		apply_batch();
	}
	do {
		struct media_list_held_response page = RUN_REQUEST(media_list_held, &req);

		while (media_held_copy_next(&page.copies, &copy))
			listed++;
		memcpy(req.first, page.next, MEDIA_ID);
	} while (media_routing_key(req.first));
	assert_int_equal(listed, MEDIA_IDS_MAX + 10);
	assert_int_equal(RUN(media_list_held, .account = ALICE).copies.len, 0);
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
	finish(BOB, ids);
	checkpoint();
	assert_int_equal(RUN(account_erase, .account = BOB).status, ST_OK);
	assert_int_equal(create_upload(BOB, ids, 1).status, ST_DEVICE_REMOVED);
	assert_int_equal(count_expired(), 3);
	for (i = 0; i < 3; i++)
		assert_true(sweep(ids + 16 * i));
	assert_int_equal(mark_deleted(ids, 2).status, ST_OK);
	/* The last object may be listed twice, for its expiry and for the erasure. */
	assert_true(count_expired() >= 1);
	assert_int_equal(mark_deleted(ids + 32, 1).status, ST_OK);
	assert_tables_empty();
}

/* ---- CDN origin ---------------------------------------------------------------------- */

/* Returns the number of origin queue entries for `action` after position *after. If there are any,
 * stores the first one's position in *after and its object ID in `id`. */
static unsigned read_origin_queue(enum origin_action action, uint64_t *after, uint8_t id[16])
{
	struct media_get_origin_queue_response r = RUN(media_get_origin_queue, action, *after);

	assert_int_equal(r.entries.len % sizeof(struct origin_entry), 0);
	if (r.entries.len) {
		const struct origin_entry *entry = (const void *)r.entries.data;

		assert_true(entry->position <= r.last);
		*after = entry->position;
		memcpy(id, entry->id, 16);
		assert_memory_equal(entry->row.digest, digest, 32);
	}
	return (unsigned)(r.entries.len / sizeof(struct origin_entry));
}

static void assert_origin_counts(uint64_t uploads, uint64_t deletes, uint64_t stuck)
{
	struct media_get_origin_status_response r = RUN(media_get_origin_status);

	assert_int_equal(r.uploads, uploads);
	assert_int_equal(r.deletions, deletes);
	assert_int_equal(r.stuck, stuck);
	assert_int_equal(!r.oldest_ms, !uploads);
}

static enum media_location location_of(const uint8_t id[16])
{
	return RUN(media_get_states, { id, MEDIA_ID }).locations[0];
}

/* Creates and finishes n uploads. */
static void create_finished_objects(uint8_t *ids, unsigned n)
{
	unsigned i;

	for (i = 0; i < n; i++) {
		media_id_generate(ids + 16 * i, BOB, &rng);
		assert_int_equal(create_upload(BOB, ids + 16 * i, i).status, ST_OK);
		assert_int_equal(finish(BOB, ids + 16 * i).status, ST_OK);
	}
}

static void test_origin_upload_and_deletion_are_queued(void **state)
{
	uint8_t ids[2 * 16], id[16];
	struct bytes r;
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
	r = RUN(media_mark_uploaded, { ids, 2 * MEDIA_ID }).wanted;
	assert_int_equal(r.len, 2);
	assert_true(r.data[0] && r.data[1]);
	assert_int_equal(location_of(id), LOCATION_ORIGIN);
	assert_origin_counts(0, 0, 0);

	drop(BOB, ids);
	assert_true(sweep(ids));
	assert_int_equal(RUN(media_mark_deleted, { ids, MEDIA_ID }, false).status, ST_OK);
	assert_usage(BOB, 1, 1, 1); /* the quota is released without waiting for the origin */
	assert_int_equal(count_expired(), 0);
	assert_origin_counts(0, 1, 0);
	assert_int_equal(state_of(ids), MEDIA_ORIGIN_DELETE);
	assert_false(sweep(ids));
	/* An upload that completes after the deletion is rejected, so the uploader must undo it. */
	assert_false(RUN(media_mark_uploaded, { ids, 1 * MEDIA_ID }).wanted.data[0]);
	position = 0;
	assert_int_equal(read_origin_queue(ORIGIN_DELETE, &position, id), 1);
	assert_memory_equal(id, ids, 16);
	mark_deleted(ids, 1);
	assert_int_equal(state_of(ids), MEDIA_NONE);
	assert_false(RUN(media_mark_uploaded, { ids, 1 * MEDIA_ID }).wanted.data[0]);

	drop(BOB, ids + 16);
	sweep(ids + 16);
	mark_deleted(ids + 16, 1); /* as when no origin is configured */
	assert_origin_counts(0, 0, 0);
	assert_tables_empty();
}

static void test_stuck_origin_upload_can_be_requeued(void **state)
{
	static const char reason[] = "object name already exists";
	uint8_t ids[2 * 16], id[16];
	struct media_mark_stuck_request req = { .attempts = 8,
						.reason = bytes_of(reason, sizeof reason - 1) };
	uint64_t position = 0;
	struct media_stuck stuck;
	struct bytes list;

	(void)state;
	create_finished_objects(ids, 2);
	memcpy(req.id, ids, MEDIA_ID);
	assert_int_equal(run_operation(encode_call(media_mark_stuck(&req, NULL))).status, ST_OK);
	run_operation(
		encode_call(media_mark_stuck(&req, NULL))); /* a retry after a lost response */
	assert_origin_counts(1, 0, 1);
	assert_int_equal(location_of(ids), LOCATION_STUCK);
	restart(true);
	list = RUN(media_get_stuck).objects;
	assert_true(media_stuck_next(&list, &stuck) && !list.len);
	assert_memory_equal(stuck.id, ids, 16);
	assert_int_equal(stuck.attempts, 8);
	assert_true(bytes_equal(stuck.reason, req.reason));
	assert_int_equal(RUN(media_requeue, { ids, 2 * MEDIA_ID }).requeued, 2);
	assert_origin_counts(2, 0, 0);
	assert_int_equal(read_origin_queue(ORIGIN_UPLOAD, &position, id), 2);
	assert_true(position > 2); /* requeued objects get new positions */
	run_operation(encode_call(media_mark_stuck(&req, NULL)));
	drop(BOB, ids);
	drop(BOB, ids + 16);
	assert_origin_counts(0, 0, 0);
	assert_int_equal(RUN(media_requeue, { ids, 2 * MEDIA_ID }).requeued, 0);
	run_operation(encode_call(media_mark_stuck(&req, NULL)));
	sweep(ids);
	sweep(ids + 16);
	mark_deleted(ids, 2);
	assert_tables_empty();
}

static void test_listing_pages_in_id_order(void **state)
{
	uint8_t id[16];
	struct media_list_request req = { 0 };
	struct bytes r;
	unsigned i;

	(void)state;
	for (i = 0; i < 3; i++) {
		media_id_generate(id, BOB, &rng);
		create_upload(BOB, id, i);
	}
	checkpoint();
	for (i = 0; i < 3; i++) {
		r = RUN_REQUEST(media_list, &req).objects;
		assert_int_equal(r.len, (3 - i) * (16 + sizeof(struct media_row)));
		assert_true(memcmp(req.after, r.data, 16) < 0);
		memcpy(req.after, r.data, 16);
	}
	assert_int_equal(RUN_REQUEST(media_list, &req).objects.len, 0);
}

static void test_malformed_commands_are_rejected(void **state)
{
	static const uint8_t ids[(MEDIA_IDS_MAX + 1) * MEDIA_ID] = { 1, 2, 3 };

	(void)state;
	assert_int_equal(RUN(media_sweep, { ids, 2 * MEDIA_ID }).status, ST_OK);
	assert_int_equal(RUN(media_sweep, { ids, 2 * MEDIA_ID - 1 }).status, ST_BAD_REQUEST);
	assert_int_equal(RUN(media_sweep, { ids, 0 }).status, ST_BAD_REQUEST);
	assert_int_equal(RUN(media_sweep, { ids, sizeof ids }).status, ST_BAD_REQUEST);
}

/* ---- backups ----------------------------------------------------------------------------- */

/* Starts an upload to Bob's backup, under a quota of 1000 bytes and 1000 objects. */
static unsigned create_in_backup(uint8_t id[16], uint64_t size)
{
	media_id_generate(id, BOB, &rng);
	return RUN(media_create, { BOB, 1, 1 }, { BYTES_16(id) }, size, 60, 1000, 1000,
		   { BYTES_32(digest) }, .backup = true)
		.status;
}

static void test_backup_has_its_own_quota_and_lasts_until_the_erasure(void **state)
{
	uint8_t id[16], other[16];

	(void)state;
	assert_int_equal(create_in_backup(id, 900), ST_OK);
	assert_int_equal(create_in_backup(other, 101), ST_BACKUP_QUOTA);
	assert_usage(BOB, 0, 0, 0);
	assert_usage(0, 900, 1, 1);
	assert_int_equal(finish(BOB, id).status, ST_OK);
	assert_int_equal(n_rows(T_ORIGIN_QUEUE), 0);
	assert_int_equal(drop(BOB, id).status, ST_FORBIDDEN);
	assert_int_equal(RUN(media_drop_backup, { ALICE, 1, 1 }, { id, MEDIA_ID }).status, ST_OK);
	assert_int_equal(RUN(media_get_expired, fx->time_ms + 36500 * DAY_MS).ids.len, 0);
	assert_false(sweep(id));

	assert_int_equal(RUN(account_erase, .account = BOB).status, ST_OK);
	assert_int_equal(count_expired(), 1);
	assert_true(sweep(id));
	assert_int_equal(mark_deleted(id, 1).status, ST_OK);
	assert_tables_empty();
}

static void test_backup_is_listed_in_pages_without_its_deleted_objects(void **state)
{
	const unsigned n = MEDIA_IDS_MAX + 10;
	struct media_backup_object object;
	uint8_t id[16], after[16] = { 0 };
	size_t listed = 0;

	(void)state;
	for (unsigned i = 0; i < n; i++) {
		assert_int_equal(create_in_backup(id, 1), ST_OK);
		if (i % 2)
			assert_int_equal(
				RUN(media_drop_backup, { BOB, 1, 1 }, { id, MEDIA_ID }).status,
				ST_OK);
	}
	do {
		const struct media_list_backup_response page = RUN(media_list_backup, { BOB, 1, 1 },
								   { BYTES_16(after) });
		struct bytes objects = page.objects;

		while (media_backup_object_next(&objects, &object))
			listed++;
		memcpy(after, page.next, sizeof after);
	} while (memcmp(after, (uint8_t[16]){ 0 }, sizeof after) != 0);
	assert_int_equal(listed, n / 2);
	assert_int_equal(RUN(media_list_backup, .caller = { ALICE, 1, 1 }).objects.len, 0);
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
		T(hold_keeps_a_copy_of_a_deleted_object_until_its_release),
		T(hold_keeps_the_finished_objects_of_an_erased_account),
		T(release_before_the_copy_is_stored_cancels_it),
		T(repeated_upload_of_an_object_is_kept_once),
		T(held_copies_are_listed_in_pages),
		T(account_erasure_expires_its_objects),
		T(listing_pages_in_id_order),
		T(malformed_commands_are_rejected),
		T(backup_has_its_own_quota_and_lasts_until_the_erasure),
		T(backup_is_listed_in_pages_without_its_deleted_objects),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
