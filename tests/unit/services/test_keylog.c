/* Tests the key transparency log. The shard's proofs are compared with those of a model that
 * recomputes every tree, and are verified as a client would verify them. */
#include "services/account/keylog_queue.h"
#include "services/auth/discovery.h"
#include "services/keys/keylog.h"
#include "services/keys/keys.h"
#include "tests/lib/fsm_fixture.h"
#include "tests/lib/keychain.h"
#include "tests/lib/keylog_model.h"
#include "tools/quipu-audit/reader/keylog_replay.h"

#define ENTRIES 150
#define ACCOUNTS 60 /* the last 10 never get a value */

static struct keylog_label label_of(uint64_t n)
{
	return keylog_account_label(0x1000 + n * 77);
}

/* What a client remembers about one label. */
struct client {
	struct keylog_query query;
	struct keylog_head pinned;
	struct keylog_result result;
	struct err e;
};

static int verify(struct client *c, struct bytes proof, const struct keylog_head *head)
{
	int rv = keylog_verify(&c->result, proof, &c->query, head, c->pinned.root, c->pinned.root,
			       &c->e);

	if (!rv) {
		c->pinned = *head;
		c->query.from = c->query.peer = head->size;
		c->query.known = c->result.state;
	}
	return rv;
}

static struct keys_log_prove_request request_of(const struct keylog_query *q)
{
	struct keys_log_prove_request req = { .from = q->from,
					      .peer = q->peer,
					      .since = q->known.since,
					      .checked = q->known.checked,
					      .versions = q->known.versions,
					      .first = q->first };

	keylog_label_text(&q->label, req.label);
	return req;
}

static struct keys_log_prove_response prove(const struct keylog_query *q)
{
	struct keys_log_prove_request req = request_of(q);

	fx->m.shard = KEYLOG_SHARD;
	return RUN_REQUEST(keys_log_prove, &req);
}

static struct keylog_head head_of(const struct keys_tree *tree)
{
	struct keylog_head head = { .size = tree->size };

	memcpy(head.root, tree->root, sizeof head.root);
	return head;
}

static void append_to_model(struct keylog_model *model, struct keylog_label label, uint64_t value)
{
	struct keylog_record record = { 0 };
	uint8_t path[SHA256_LEN];

	keylog_label_path(&label, path);
	put_u64(record.value, value);
	keylog_model_append(model, path, &record);
}

/* Adds a version to the shard and to the model. */
static void append(struct keylog_model *model, struct keylog_label label, uint64_t value)
{
	const struct keylog_entry *e;

	append_to_model(model, label, value);
	e = &model->entries[model->size - 1].entry;
	fx->m.shard = KEYLOG_SHARD;
	fx->m.time_ms = 0;
	keylog_store_add(&fx->m, e->path, e->record.value);
}

/* Returns the index of the first entry that an auditor rejects, or the log's size. */
static uint64_t audit(const struct keylog_model *model)
{
	struct keylog_head head = keylog_model_head(model, model->size);
	struct replay r;
	tlog_hash root;
	uint64_t i = 0;

	replay_init(&r);
	while (i < model->size && !replay_add(&r, &model->entries[i].entry, NULL))
		i++;
	replay_root(&r, root);
	if (i == model->size)
		assert_memory_equal(root, head.root, sizeof root);
	replay_release(&r);
	return i;
}

/* ---- Proofs --------------------------------------------------------------------------------- */

static void test_proofs_match_the_model_and_verify(void **state)
{
	static struct client clients[ACCOUNTS];
	uint32_t versions[ACCOUNTS] = { 0 };
	struct keylog_model model;
	struct buf expected = BUF_INIT;
	struct rand r;

	(void)state;
	rand_seeded(&r, 7);
	keylog_model_init(&model, 1);
	for (uint64_t i = 0; i < ENTRIES; i++) {
		/* Account 0 has a history of several pages. */
		uint64_t changed = rand_below(&r, 4) ? rand_below(&r, ACCOUNTS - 10) : 0;
		uint64_t sought = rand_below(&r, 4) ? rand_below(&r, ACCOUNTS) : 0;
		struct client *c = &clients[sought];
		struct keys_log_prove_response res;
		struct keylog_head head;

		c->query.label = label_of(sought);
		c->query.first = (uint32_t)rand_below(&r, versions[sought] + 2);
		res = prove(&c->query);
		head = head_of(&res.tree);
		buf_clear(&expected);
		keylog_model_prove(&model, &c->query, i, &expected);
		assert_int_equal(res.proof.len, expected.len);
		assert_memory_equal(res.proof.data, expected.data, expected.len);
		if (verify(c, res.proof, &head))
			fail_msg("%s", c->e.msg);
		assert_true(c->result.peer_is_consistent);
		assert_int_equal(c->result.state.versions, versions[sought]);
		for (unsigned k = 0; k < c->result.n_records; k++)
			assert_int_equal(get_u64(c->result.records[k].value), c->result.first + k);
		append(&model, label_of(changed), ++versions[changed]);
	}
	assert_true(versions[0] > KEYLOG_RECORDS_MAX);
	assert_int_equal(audit(&model), ENTRIES);
	keylog_model_release(&model);
	buf_release(&expected);
}

static void flip_every_bit(const struct keylog_model *model, uint64_t sought)
{
	struct client c = { .query.label = label_of(sought) }, tampered;
	struct keylog_head head = keylog_model_head(model, 5);
	struct buf proof = BUF_INIT;

	keylog_model_prove(model, &c.query, head.size, &proof);
	assert_int_equal(verify(&c, buf_bytes(&proof), &head), 0);
	head = keylog_model_head(model, model->size);
	buf_clear(&proof);
	keylog_model_prove(model, &c.query, head.size, &proof);
	for (size_t bit = 0; bit < proof.len * 8; bit++) {
		tampered = c;
		proof.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
		if (!verify(&tampered, buf_bytes(&proof), &head) &&
		    tampered.result.peer_is_consistent)
			fail_msg("flipped bit %zu of %zu was accepted", bit, proof.len * 8);
		proof.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
	}
	assert_int_equal(verify(&c, buf_bytes(&proof), &head), 0);
	buf_release(&proof);
}

static void test_any_flipped_bit_of_a_proof_is_noticed(void **state)
{
	struct keylog_model model;

	(void)state;
	keylog_model_init(&model, 1);
	for (uint64_t i = 0; i < 13; i++)
		append_to_model(&model, label_of(i % 4), i + 1);
	flip_every_bit(&model, 1);
	flip_every_bit(&model, 9); /* an absent label */
	keylog_model_release(&model);
}

static void test_any_flipped_bit_of_a_tree_head_is_noticed(void **state)
{
	struct keylog_head head = { .epoch = 3, .size = 40, .time_s = 1766036374 }, decoded;
	uint8_t gossip[KEYLOG_GOSSIP_LEN];
	struct buf text = BUF_INIT;
	struct sign_key key;
	struct note note;

	(void)state;
	sign_key_from_seed(&key, (const uint8_t[SIGN_SEED_LEN]){ 1 });
	keylog_head_sign(&text, &head, NOTE_COSIGNATURE, &key);
	for (size_t bit = 0; bit < text.len * 8; bit++) {
		text.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
		assert_true(note_parse(&note, text.data, text.len, NULL) ||
			    keylog_head_read(&decoded, &note, key.public, NULL));
		text.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
	}
	assert_int_equal(note_parse(&note, text.data, text.len, NULL), 0);
	assert_int_equal(keylog_head_read(&decoded, &note, key.public, NULL), 0);
	keylog_gossip_put(gossip, &decoded);
	for (size_t bit = 0; bit <= sizeof gossip * 8; bit++) {
		uint8_t flipped[KEYLOG_GOSSIP_LEN + 1];

		memcpy(flipped, gossip, sizeof gossip);
		flipped[bit / 8] ^= (uint8_t)(1u << bit % 8);
		keylog_gossip_get(&head, flipped);
		assert_int_equal(keylog_head_is_signed(&head, key.public),
				 bit == sizeof gossip * 8);
	}
	buf_release(&text);
}

static bool check_at(const struct keylog_model *model, struct client *c, uint64_t size)
{
	struct keylog_head head = keylog_model_head(model, size);
	struct buf proof = BUF_INIT;
	int rv;

	keylog_model_prove(model, &c->query, size, &proof);
	rv = verify(c, buf_bytes(&proof), &head);
	buf_release(&proof);
	return !rv;
}

/* The server may show each client any map that it likes at the client's own log size, so compare
 * the positions directly: some entry must be in the proofs of both. */
static bool share_an_entry(const struct keylog_model *model, const struct buf *a,
			   const struct buf *b, uint64_t from)
{
	for (uint64_t i = from - 1; i < model->size; i++)
		if (memmem(a->data, a->len, &model->entries[i].entry, KEYLOG_ENTRY_LEN) &&
		    memmem(b->data, b->len, &model->entries[i].entry, KEYLOG_ENTRY_LEN))
			return true;
	return false;
}

static void test_owner_and_contact_always_verify_a_common_map(void **state)
{
	enum { SIZE = 20 };
	struct keylog_query owner = { .label = label_of(0) }, contact = owner;
	struct buf seen_by_owner = BUF_INIT, seen_by_contact = BUF_INIT;
	struct keylog_model model;

	(void)state;
	keylog_model_init(&model, 1);
	for (uint64_t i = 0; i < SIZE; i++)
		append_to_model(&model, label_of(i), i + 1);
	for (uint64_t lookup = 2; lookup <= SIZE; lookup++)
		for (uint64_t audit_size = lookup; audit_size <= SIZE; audit_size++) {
			owner.known = (struct keylog_label_state){ .since = 1,
								   .checked = lookup - 1 };
			buf_clear(&seen_by_owner);
			keylog_model_prove(&model, &owner, audit_size, &seen_by_owner);
			buf_clear(&seen_by_contact);
			contact.known = (struct keylog_label_state){ 0 };
			keylog_model_prove(&model, &contact, lookup, &seen_by_contact);
			contact.known.since = contact.known.checked = lookup;
			if (keylog_label_is_due(&contact.known, SIZE))
				keylog_model_prove(&model, &contact, SIZE, &seen_by_contact);
			assert_true(
				share_an_entry(&model, &seen_by_owner, &seen_by_contact, lookup));
		}
	keylog_model_release(&model);
	buf_release(&seen_by_owner);
	buf_release(&seen_by_contact);
}

/* The forged version is in the maps at sizes 6 to `last`. The contact looks it up at size 6. */
static void test_version_that_vanishes_from_the_map_is_noticed(void **state)
{
	(void)state;
	for (uint64_t last = 6; last < 14; last++) {
		struct client contact = { .query.label = label_of(0) }, owner = contact;
		struct keylog_model model;

		keylog_model_init(&model, 1);
		for (uint64_t i = 0; i < 14; i++) {
			if (i == last)
				keylog_model_drop(&model, 5);
			append_to_model(&model, label_of(i == 5 ? 0 : i), i + 1);
		}
		assert_true(check_at(&model, &owner, 3));
		assert_true(check_at(&model, &contact, 6));
		assert_int_equal(contact.result.state.versions, 2);
		assert_false(check_at(&model, &contact, 14));
		/* The owner verifies the maps at sizes 4, 8, 12 and 14. */
		assert_int_equal(check_at(&model, &owner, 14), last < 8);
		assert_int_equal(audit(&model), last);
		keylog_model_release(&model);
	}
}

static void test_pinned_tree_is_reused_only_while_the_label_is_unchanged(void **state)
{
	struct keys_log_prove_request req =
		request_of(&(struct keylog_query){ .label = label_of(0), .from = 1 });
	struct keylog_model model;

	(void)state;
	keylog_model_init(&model, 1);
	req.reuse = true;
	append(&model, label_of(0), 1);
	append(&model, label_of(1), 1);
	assert_int_equal(RUN_REQUEST(keys_log_prove, &req).tree.size, 1);
	req.peer = 2;
	assert_false(RUN_REQUEST(keys_log_prove, &req).reused);
	req.peer = 0;
	append(&model, label_of(0), 2);
	assert_int_equal(RUN_REQUEST(keys_log_prove, &req).tree.size, 3);
	keylog_model_release(&model);
}

static int store_witnessed(const struct keylog_model *model, uint64_t size)
{
	struct keylog_head head = keylog_model_head(model, size);
	struct buf note = BUF_INIT;
	int status;

	keylog_head_sign(&note, &head, NOTE_ED25519, &model->key);
	status = RUN(keys_log_store_witnessed, buf_bytes(&note)).status;
	buf_release(&note);
	return status;
}

static void test_client_that_is_ahead_of_the_witnesses_waits(void **state)
{
	struct keys_log_prove_request req =
		request_of(&(struct keylog_query){ .label = label_of(0) });
	struct keylog_model model;

	(void)state;
	keylog_model_init(&model, 1);
	req.witnessed = true;
	for (uint64_t i = 0; i < 3; i++)
		append(&model, label_of(i), 1);
	assert_int_equal(RUN_REQUEST(keys_log_prove, &req).status, ST_WRONG_STATE);
	assert_int_equal(store_witnessed(&model, 2), ST_OK);
	assert_int_equal(store_witnessed(&model, 1), ST_CHANGED);
	assert_int_equal(RUN_REQUEST(keys_log_prove, &req).tree.size, 2);
	req.from = 3;
	assert_int_equal(RUN_REQUEST(keys_log_prove, &req).status, ST_WRONG_STATE);
	req.from = 4; /* a rollback, which the client must get to see */
	assert_int_equal(RUN_REQUEST(keys_log_prove, &req).tree.size, 2);
	keylog_model_release(&model);
}

/* ---- The relay's operations ----------------------------------------------------------------- */

/* Does the relay's work for one label, and returns the label's latest version. */
static struct keys_logged relay(struct keylog_label label)
{
	struct keys_log_get_latest_request get;
	struct keys_log_compare_request compare = { 0 };
	struct keys_log_append_request add = { 0 };

	fx->m.shard = KEYLOG_SHARD;
	keylog_label_text(&label, get.label);
	keylog_label_text(&label, compare.label);
	keylog_label_text(&label, add.label);
	compare.logged = RUN_REQUEST(keys_log_get_latest, &get).latest;
	for (;;) {
		struct keys_log_compare_response res = RUN_REQUEST(keys_log_compare, &compare);

		assert_true(res.queued);
		if (!res.behind)
			return compare.logged;
		add.versions = compare.logged.versions;
		memcpy(add.value, res.next, sizeof add.value);
		compare.logged = RUN_REQUEST(keys_log_append, &add).latest;
		/* A retry adds nothing. */
		assert_int_equal(RUN_REQUEST(keys_log_append, &add).latest.versions,
				 add.versions + 1);
	}
}

static void publish_list(struct keychain *bob)
{
	struct buf list = BUF_INIT;

	keychain_list(bob, &list);
	assert_int_equal(RUN(keys_store_list, BOB, 1, .list = buf_bytes(&list)).status, ST_OK);
	buf_release(&list);
}

static void test_every_device_list_and_the_erasure_are_logged(void **state)
{
	struct keys_logged logged;
	struct keychain bob;

	(void)state;
	add_users();
	keychain_init(&bob, BOB);
	keychain_add(&bob, 1);
	for (unsigned i = 1; i <= 3; i++)
		publish_list(&bob);
	logged = relay(keylog_account_label(BOB));
	assert_int_equal(logged.versions, 3);
	assert_memory_equal(logged.value, bob.list.hash, SHA256_LEN);
	checkpoint();
	restart(true);
	publish_list(&bob); /* which the erasure deletes before it is logged */
	assert_int_equal(apply_one(OP_CMD(account_erase, .account = BOB)).status, ST_OK);
	logged = relay(keylog_account_label(BOB));
	assert_int_equal(logged.versions, 4);
	assert_true(keymap_is_empty(logged.value));
}

static void test_log_follows_the_discovery_directory(void **state)
{
	static const uint8_t entry[24] = { 7, [16] = 9 };
	uint8_t hash[SHA256_LEN];
	struct keys_logged logged;

	(void)state;
	sha256(entry, sizeof entry, hash);
	auth_directory_add(&fx->m, entry, entry + 16);
	logged = relay(keylog_number_label(entry));
	assert_memory_equal(logged.value, hash, sizeof hash);
	auth_directory_add(&fx->m, entry, entry + 16);
	assert_int_equal(relay(keylog_number_label(entry)).versions, 1);
	auth_directory_remove(&fx->m, entry);
	logged = relay(keylog_number_label(entry));
	assert_int_equal(logged.versions, 2);
	assert_true(keymap_is_empty(logged.value));
}

static void test_label_that_changes_while_it_is_relayed_stays_queued(void **state)
{
	struct keylog_label label = label_of(0);
	char text[KEYLOG_LABEL_SIZE];

	(void)state;
	keylog_label_text(&label, text);
	keylog_enqueue(&fx->m, label);
	keylog_enqueue(&fx->m, label);
	keylog_dequeue(&fx->m, text, 1);
	assert_int_equal(keylog_queue_length(&fx->m), 1);
	keylog_dequeue(&fx->m, text, 2);
	assert_int_equal(keylog_queue_length(&fx->m), 0);
	keylog_enqueue(&fx->m, label);
	keylog_dequeue(&fx->m, text, 2); /* a late retry */
	assert_int_equal(keylog_queue_length(&fx->m), 1);
}

static void test_malformed_labels_are_rejected(void **state)
{
	static const char *const bad[] = { "",		"account:",  "account:0000000000000000",
					   "number:00", "oprf-keys", "counters" };

	(void)state;
	fx->m.shard = KEYLOG_SHARD;
	for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
		struct keys_log_prove_request search = { 0 };
		struct keys_log_enqueue_request enqueue = { 0 };

		memcpy(search.label, bad[i], strlen(bad[i]));
		memcpy(enqueue.label, bad[i], strlen(bad[i]));
		assert_int_equal(RUN_REQUEST(keys_log_prove, &search).status, ST_BAD_REQUEST);
		assert_int_equal(RUN_REQUEST(keys_log_enqueue, &enqueue).status, ST_BAD_REQUEST);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(proofs_match_the_model_and_verify),
		T(any_flipped_bit_of_a_proof_is_noticed),
		T(any_flipped_bit_of_a_tree_head_is_noticed),
		T(owner_and_contact_always_verify_a_common_map),
		T(version_that_vanishes_from_the_map_is_noticed),
		T(pinned_tree_is_reused_only_while_the_label_is_unchanged),
		T(client_that_is_ahead_of_the_witnesses_waits),
		T(every_device_list_and_the_erasure_are_logged),
		T(log_follows_the_discovery_directory),
		T(label_that_changes_while_it_is_relayed_stays_queued),
		T(malformed_labels_are_rejected),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
