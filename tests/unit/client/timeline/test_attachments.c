/* Tests the limits on automatic downloads, the sharing and deletion of files, and which requests
 * for expired files are accepted. The simulator and the scenarios cover the transfers. */
#include "base/proto/message_class.h"
#include "client/api/modules.h"
#include "client/attachments/catalog.h"
#include "client/attachments/files.h"
#include "client/attachments/limits.h"
#include "client/attachments/module.h"
#include "client/attachments/tus.h"
#include "client/delivery/engine_impl.h"
#include "client/quipu_kinds.h"
#include "client/timeline/exchange/receive.h"
#include "client/timeline/export.h"
#include "tests/lib/runtime_fixture.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

enum {
	ME = RUNTIME_FIXTURE_ACCOUNT,
	BOB = 0x200,
	CAROL = 0x300,
	MALLORY = 0x400,
	STRANGER = 0x500
};

static struct runtime_fixture f;

struct file {
	struct attachment pointer;
	uint8_t object[64];
	uint8_t mid[16]; /* of the last message that carried it */
};

/* The fixture never gets online, so this starts the downloads as quipu_sync() does. */
static void run(void)
{
	runtime_fixture_advance(&f, 0);
	attachments_module.busy(f.q);
	runtime_fixture_advance(&f, 0);
}

static int setup(void **state)
{
	(void)state;
	runtime_fixture_init(&f, 1);
	AZ(quipu_set_contact(f.q, BOB, "bob", NULL));
	AZ(quipu_set_contact(f.q, CAROL, "carol", NULL));
	AZ(quipu_set_contact(f.q, MALLORY, "mallory", NULL));
	quipu_connect(f.q);
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	runtime_fixture_release(&f);
	return 0;
}

/* The object has 32 bytes of content. With a larger `len`, it does not match its pointer. */
static struct file new_file(uint64_t len)
{
	static const uint8_t content[32];
	struct file file = { .pointer = { .type = bytes_text("image/png"), .len = len } };
	struct attachment_keys keys;

	rand_fill(&f.rand, file.pointer.object, sizeof file.pointer.object);
	rand_fill(&f.rand, file.pointer.key, sizeof file.pointer.key);
	attachment_derive_keys(&keys, file.pointer.key);
	attachment_encrypt_chunk(&keys, 0, true, file.object, content, sizeof content);
	sha256(file.object, attachment_encrypted_len(sizeof content), file.pointer.digest);
	return file;
}

/* Returns the ID of the attachment. */
static uint64_t receive(uint64_t from, struct file *file, uint32_t timer_s)
{
	struct client_record r = runtime_fixture_record(&f, from, from);
	struct content c = { .kind = CONTENT_TEXT,
			     .conversation = from == ME ? BOB : ME,
			     .timer_s = timer_s,
			     .attachments_n = 1,
			     .attachments = { file->pointer } };

	r.flags = from == STRANGER ? CLIENT_RECORD_REQUEST : 0;
	memcpy(file->mid, r.mid, sizeof r.mid);
	runtime_fixture_deliver(&f, r, &c);
	return db_scalar(f.db, "SELECT max(id) FROM attachments", "");
}

static struct runtime_transfer *transfer_of(const struct file *file)
{
	char path[64];

	tus_object_path(path, file->pointer.object);
	for (size_t i = 0; i < sizeof f.transfers / sizeof *f.transfers; i++)
		if (strncmp(f.transfers[i].path, path, strlen(path)) == 0)
			return &f.transfers[i];
	return NULL;
}

static void serve(const struct file *file, unsigned status)
{
	assert_non_null(transfer_of(file));
	runtime_fixture_respond(transfer_of(file), status,
				bytes_of(file->object, attachment_encrypted_len(32)));
	run();
}

static uint64_t store(uint64_t from, struct file *file, uint32_t timer_s)
{
	uint64_t id = receive(from, file, timer_s);

	run();
	serve(file, 200);
	assert_int_equal(attachments_state(f.q, id), QUIPU_ATTACHMENT_STORED);
	return id;
}

static void delete_message_of(uint64_t attachment)
{
	struct quipu_message *m;

	AZ(quipu_get_attachment_message(f.q, attachment, &m, NULL));
	AZ(quipu_delete_locally(f.q, m->id, NULL));
	quipu_free(m);
	run();
}

static void deliver_about(uint64_t from, enum content_kind kind, uint64_t author,
			  const struct file *file, const uint8_t *object)
{
	uint8_t fingerprint[SHA256_LEN];
	struct content c = { .kind = kind,
			     .ref.sender = author,
			     .hash = bytes_of(fingerprint, sizeof fingerprint),
			     .data = bytes_of(object, object ? 16 : 0) };

	files_fingerprint(fingerprint, &file->pointer);
	memcpy(c.ref.mid, file->mid, sizeof c.ref.mid);
	runtime_fixture_deliver(&f, runtime_fixture_record(&f, from, from), &c);
	run();
}

static void a_request_is_not_downloaded_until_it_is_accepted(void **state)
{
	struct file file = new_file(32);
	uint64_t id = receive(STRANGER, &file, 0);

	(void)state;
	run();
	assert_null(transfer_of(&file));
	assert_int_equal(attachments_state(f.q, id), QUIPU_ATTACHMENT_REMOTE);
	AZ(quipu_set_contact(f.q, STRANGER, "known", NULL));
	run();
	assert_non_null(transfer_of(&file));
}

static void many_files_of_one_account_do_not_hold_up_those_of_others(void **state)
{
	struct file flood, from_bob = new_file(32), from_carol = new_file(32);

	(void)state;
	for (int i = 0; i < 50; i++) {
		flood = new_file(32);
		receive(MALLORY, &flood, 0);
	}
	run();
	store(BOB, &from_bob, 0);
	store(CAROL, &from_carol, 0);
	assert_non_null(transfer_of(&flood));
}

static void one_account_has_a_daily_budget(void **state)
{
	struct file flood, from_bob = new_file(32);
	unsigned started = 0;
	uint64_t id;

	(void)state;
	for (bool allowed = true; allowed; started += allowed) {
		flood = new_file(16 * MIB);
		id = receive(MALLORY, &flood, 0);
		run();
		allowed = transfer_of(&flood);
		if (allowed)
			serve(&flood, 404);
		assert_true(started <= 1024);
	}
	assert_int_equal(started, 1024); /* the minimum charge applies, not the claimed size */
	assert_int_equal(attachments_state(f.q, id), QUIPU_ATTACHMENT_REMOTE);
	store(BOB, &from_bob, 0);
	f.now_ms += DAY_MS;
	run();
	assert_non_null(transfer_of(&flood));
}

static void short_storage_pauses_downloads_with_a_warning_and_deletes_nothing(void **state)
{
	struct file early = new_file(32), late = new_file(32);
	uint64_t id = store(BOB, &early, 0);
	struct quipu_storage storage;

	(void)state;
	runtime_fixture_events(&f.main);
	f.files.capacity = 10 * MIB;
	receive(BOB, &late, 0);
	run();
	run();
	assert_string_equal(runtime_fixture_events(&f.main), "message \nstorage-low\n");
	assert_null(transfer_of(&late));
	assert_int_equal(attachments_state(f.q, id), QUIPU_ATTACHMENT_STORED);
	AZ(quipu_get_storage(f.q, &storage, NULL));
	assert_true(storage.low && storage.files == 1);
	f.files.capacity = 0;
	run();
	assert_non_null(transfer_of(&late));
}

/* Another recipient has the key, so it can produce an object whose chunks are authentic. */
static void an_object_with_another_digest_is_not_stored(void **state)
{
	struct file file = new_file(32);
	uint64_t id;

	(void)state;
	file.pointer.digest[0] ^= 1;
	id = receive(BOB, &file, 0);
	run();
	serve(&file, 200);
	assert_non_null(strstr(transfer_of(&file)->path, "?direct=1"));
	serve(&file, 200);
	assert_int_equal(attachments_state(f.q, id), QUIPU_ATTACHMENT_UNAVAILABLE);
	assert_int_equal(memory_files_used(&f.files), 0);
}

static void a_file_is_shared_only_by_pointers_with_its_key(void **state)
{
	struct file file = new_file(32), guess = file;
	uint64_t first = store(BOB, &file, 0), copy = receive(CAROL, &file, 0);

	(void)state;
	guess.pointer.key[0] ^= 1;
	assert_int_not_equal(attachments_state(f.q, receive(STRANGER, &guess, 0)),
			     QUIPU_ATTACHMENT_STORED);
	delete_message_of(first);
	assert_int_equal(attachments_state(f.q, copy), QUIPU_ATTACHMENT_STORED);
	assert_int_equal(f.files.files.len, 1);
	delete_message_of(copy);
	assert_int_equal(f.files.files.len, 0);
}

static void usage_counts_a_shared_file_once_in_each_conversation(void **state)
{
	struct file shared = new_file(32), own = new_file(32), remote = new_file(64 * MIB);
	uint64_t first = store(BOB, &shared, 0);
	struct quipu_usage *usage;

	(void)state;
	receive(CAROL, &shared, 0);
	receive(CAROL, &shared, 0);
	store(CAROL, &own, 0);
	receive(MALLORY, &remote, 0);
	AZ(quipu_get_usage(f.q, 0, &usage, NULL));
	assert_true(usage->n_conversations == 2 && usage->n_largest == 2);
	assert_int_equal(usage->conversations[0].conversation, CAROL);
	assert_int_equal(usage->conversations[0].bytes, 2 * attachment_encrypted_len(32));
	assert_int_equal(usage->largest[0].attachment->id, first);
	quipu_free(usage);
	AZ(quipu_get_usage(f.q, BOB, &usage, NULL));
	assert_true(usage->n_conversations == 1 && usage->n_largest == 1);
	quipu_free(usage);
}

static bool count_bytes(void *arg, const void *data, size_t size)
{
	(void)data;
	*(size_t *)arg += size;
	return true;
}

static void a_removed_copy_is_downloaded_again_only_for_a_reader(void **state)
{
	struct file file = new_file(32), other = new_file(32);
	uint64_t id = store(BOB, &file, 0), kept = store(CAROL, &other, 0), freed;
	struct quipu_op op = { 0 };
	size_t n = 0;

	(void)state;
	assert_int_equal(quipu_remove_local_copies(f.q, 0, 0, &freed, NULL), QUIPU_ERR_INVALID);
	AZ(quipu_remove_local_copies(f.q, BOB, 0, &freed, NULL));
	assert_int_equal(freed, attachment_encrypted_len(32));
	run();
	assert_null(transfer_of(&file));
	assert_int_equal(attachments_state(f.q, id), QUIPU_ATTACHMENT_REMOTE);
	assert_int_equal(attachments_state(f.q, kept), QUIPU_ATTACHMENT_STORED);
	assert_int_equal(f.files.files.len, 1);

	/* This reader has started before the removal. */
	AZ(quipu_read_attachment(f.q, kept, count_bytes, &n, &op));
	AZ(quipu_remove_local_copies(f.q, 0, kept, &freed, NULL));
	run();
	serve(&other, 200);
	assert_true(n == 32 && op.error.code == QUIPU_OK);
	assert_int_equal(f.files.files.len, 1);
}

static void the_file_of_an_unsent_forward_is_not_removed(void **state)
{
	struct file file = new_file(32);
	uint64_t id = store(BOB, &file, 0), freed;
	struct attachment_row row;

	(void)state;
	assert_true(catalog_get(f.q, id, &row));
	AZ(quipu_forward(f.q, row.message, CAROL, NULL, NULL));
	AZ(quipu_remove_local_copies(f.q, 0, id, &freed, NULL));
	assert_int_equal(freed, 0);
	assert_int_equal(attachments_state(f.q, id), QUIPU_ATTACHMENT_STORED);
}

static void a_file_disappears_with_its_message(void **state)
{
	struct file file = new_file(32);

	(void)state;
	store(BOB, &file, 60);
	AZ(quipu_mark_read(f.q, BOB, NULL, 0, false, NULL));
	runtime_fixture_advance(&f, 59000);
	assert_int_equal(f.files.files.len, 1);
	runtime_fixture_advance(&f, 1000);
	assert_int_equal(f.files.files.len, 0);
}

static bool fail_changes(void *arg)
{
	(void)arg;
	return false;
}

static void a_deletion_that_was_interrupted_is_completed_by_the_next_run(void **state)
{
	struct file file = new_file(32);
	uint64_t id = store(BOB, &file, 0);

	(void)state;
	f.files.on_change = fail_changes;
	delete_message_of(id);
	runtime_fixture_restart(&f, 0);
	assert_int_equal(f.files.files.len, 1);
	f.files.on_change = NULL;
	runtime_fixture_restart(&f, 0);
	assert_int_equal(f.files.files.len, 0);
}

static void only_the_author_and_this_account_can_name_another_object(void **state)
{
	struct file file = new_file(32), moved;
	uint64_t id = receive(BOB, &file, 0);
	unsigned accepted = 0;

	(void)state;
	run();
	serve(&file, 404);
	assert_int_equal(attachments_state(f.q, id), QUIPU_ATTACHMENT_REQUESTED);
	moved = file;
	moved.pointer.object[0]++;
	deliver_about(CAROL, CONTENT_ATTACHMENT_ANSWER, BOB, &file, moved.pointer.object);
	assert_null(transfer_of(&moved));
	/* An author who keeps naming missing objects causes only a few attempts. */
	for (int i = 0; i < 10; i++, moved.pointer.object[0]++) {
		deliver_about(BOB, CONTENT_ATTACHMENT_ANSWER, BOB, &file, moved.pointer.object);
		if (transfer_of(&moved) && ++accepted)
			serve(&moved, 404);
	}
	assert_int_equal(accepted, 4);
	assert_int_equal(attachments_state(f.q, id), QUIPU_ATTACHMENT_UNAVAILABLE);
}

static void an_author_cannot_keep_a_download_running_or_replace_a_stored_object(void **state)
{
	struct file file = new_file(32), kept = new_file(32), moved = file;
	uint64_t id = receive(BOB, &file, 0);
	struct attachment_row row;

	(void)state;
	for (int i = 0; i < 10; i++) {
		moved.pointer.object[0]++;
		deliver_about(BOB, CONTENT_ATTACHMENT_MOVED, BOB, &file, moved.pointer.object);
	}
	assert_true(catalog_get(f.q, id, &row));
	assert_int_equal(row.object[0], (uint8_t)(file.pointer.object[0] + 4));
	id = store(CAROL, &kept, 0);
	deliver_about(CAROL, CONTENT_ATTACHMENT_MOVED, CAROL, &kept, moved.pointer.object);
	assert_true(catalog_get(f.q, id, &row));
	assert_memory_equal(row.object, kept.pointer.object, sizeof row.object);
}

static void members_of_groups_cannot_spend_the_budget_of_contacts(void **state)
{
	struct file file = new_file(32);

	(void)state;
	for (uint64_t member = 0x1000; member < 0x1008; member++)
		limits_charge(f.q, BUDGET_DOWNLOAD, member, 256 * MIB);
	assert_true(limits_exhausted_until(f.q, BUDGET_DOWNLOAD, 0x2000));
	store(BOB, &file, 0);
}

static uint64_t count_resends(void)
{
	return db_scalar(f.db, "SELECT count(*) FROM attachment_resends", "");
}

static void queries_are_accepted_only_from_the_conversation_and_within_a_limit(void **state)
{
	struct file sent = new_file(32), received = new_file(32);

	(void)state;
	store(ME, &sent, 0);
	store(BOB, &received, 0);
	deliver_about(CAROL, CONTENT_ATTACHMENT_QUERY, ME, &sent, NULL);
	deliver_about(CAROL, CONTENT_ATTACHMENT_QUERY, BOB, &received, NULL);
	assert_int_equal(count_resends(), 0);
	deliver_about(BOB, CONTENT_ATTACHMENT_QUERY, ME, &sent, NULL);
	deliver_about(BOB, CONTENT_ATTACHMENT_QUERY, ME, &sent, NULL);
	deliver_about(ME, CONTENT_ATTACHMENT_QUERY, BOB, &received, NULL);
	assert_int_equal(count_resends(), 2);
	for (int i = 0; i < 300; i++) {
		rand_fill(&f.rand, sent.mid, sizeof sent.mid);
		deliver_about(MALLORY, CONTENT_ATTACHMENT_QUERY, ME, &sent, NULL);
	}
	assert_int_equal(count_resends(), 2 + 256);
}

static void unknown_field_of_a_pointer_is_harmless_at_any_depth(void **state)
{
	(void)state;
	for (unsigned depth = 0; depth <= FIELDS_DEPTH_MAX + 1; depth++) {
		struct client_record r = runtime_fixture_record(&f, BOB, BOB);
		struct content c = { .kind = CONTENT_TEXT,
				     .text = bytes_text("x"),
				     .attachments_n = 1,
				     .attachments = { new_file(32).pointer } };
		struct buf b = BUF_INIT, pointer = BUF_INIT;

		AZ(content_encode(&c, &b, NULL));
		attachment_encode(&pointer, &c.attachments[0]);
		b.data[b.len - pointer.len]++; /* the size of its map */
		cbor_put_head(&b, CBOR_UINT, 20);
		for (unsigned i = 0; i < depth; i++)
			cbor_put_head(&b, CBOR_ARRAY, 1);
		cbor_put_head(&b, CBOR_UINT, 0);
		runtime_fixture_deliver_encoded(&f, r, bytes_of(b.data, b.len));
		buf_release(&b);
		buf_release(&pointer);
	}
	assert_string_equal(runtime_fixture_page(f.q, (struct quipu_query){ 0 }),
			    "x x x x x x x ! ! !");
}

/* ---- View-once messages ------------------------------------------------------------------ */

struct once {
	struct file file;
	struct client_record record;
	uint64_t id;
	size_t shown; /* bytes */
};

static struct once new_once(uint64_t from)
{
	return (struct once){ .file = new_file(32),
			      .record = runtime_fixture_record(&f, from, from) };
}

static void deliver_once(struct once *o)
{
	struct content c = { .kind = CONTENT_VIEW_ONCE,
			     .conversation = o->record.from == ME ? BOB : ME,
			     .attachments_n = 1,
			     .attachments = { o->file.pointer } };
	struct msgrow row;

	runtime_fixture_deliver(&f, o->record, &c);
	assert_true(msgrow_find(f.q, o->record.from, o->record.mid, &row));
	o->id = row.id;
	run();
}

static void deliver_opened(const struct once *o, uint64_t from)
{
	struct content c = { .kind = CONTENT_OPENED,
			     .conversation = BOB,
			     .ref.sender = o->record.from };

	memcpy(c.ref.mid, o->record.mid, sizeof c.ref.mid);
	runtime_fixture_deliver(&f, runtime_fixture_record(&f, from, from), &c);
	run();
}

static bool has_key(const struct once *o)
{
	return db_scalar(f.db, "SELECT length(body) FROM messages WHERE id = ?", "i", o->id);
}

/* A crash at this moment must not allow another view. */
static bool show(void *arg, const void *data, size_t size)
{
	struct once *o = arg;

	(void)data;
	assert_false(db_in_transaction(f.db) || has_key(o));
	o->shown += size;
	return true;
}

static int open_once(struct once *o)
{
	struct quipu_op op = { 0 };

	quipu_open_once(f.q, o->id, show, o, &op);
	run();
	assert_true(op.finished);
	return op.error.code;
}

static enum quipu_view_state view_state(const struct once *o)
{
	enum quipu_view_state state;
	struct quipu_message *m;

	AZ(quipu_get_message(f.q, o->id, &m, NULL));
	assert_int_equal(m->n_attachments, 0);
	state = m->view_once->state;
	quipu_free(m);
	return state;
}

static void a_view_once_message_opens_once_and_is_erased_first(void **state)
{
	struct once o = new_once(BOB);
	struct quipu_op first = { 0 }, second = { 0 };

	(void)state;
	deliver_once(&o);
	assert_int_equal(quipu_mark_played(f.q, o.id, false, NULL), QUIPU_ERR_NOT_FOUND);
	quipu_open_once(f.q, o.id, show, &o, &first);
	quipu_open_once(f.q, o.id, show, &o, &second);
	run();
	assert_int_equal(view_state(&o), QUIPU_VIEW_UNOPENED);
	serve(&o.file, 200);
	assert_true(first.finished && second.finished && !first.error.code != !second.error.code);
	assert_int_equal(f.files.files.len, 0);
	assert_int_equal(quipu_pending_count(f.q), 1); /* the notice for its sender */
	AZ(quipu_react(f.q, o.id, "!", NULL, NULL));
	runtime_fixture_restart(&f, 0);
	deliver_once(&o);
	assert_int_equal(view_state(&o), QUIPU_VIEW_OPENED);
	assert_int_equal(open_once(&o), QUIPU_ERR_DENIED);
	assert_int_equal(o.shown, 32);
}

static void a_view_once_file_is_not_an_attachment(void **state)
{
	struct once o = new_once(BOB);
	struct quipu_message *m;
	struct quipu_op op = { 0 };
	unsigned requests;
	uint64_t id;

	(void)state;
	runtime_fixture_go_live(&f);
	deliver_once(&o);
	serve(&o.file, 200);
	id = db_scalar(f.db, "SELECT max(id) FROM attachments", "");
	quipu_read_attachment(f.q, id, show, &o, &op);
	run();
	assert_int_equal(op.error.code, QUIPU_ERR_NOT_FOUND);
	assert_int_equal(quipu_get_attachment_message(f.q, id, &m, NULL), QUIPU_ERR_NOT_FOUND);
	assert_int_equal(quipu_forward(f.q, o.id, CAROL, NULL, NULL), QUIPU_ERR_DENIED);
	assert_string_equal(
		runtime_fixture_page(f.q, (struct quipu_query){ .flags = QUIPU_QUERY_ATTACHMENTS }),
		"");
	memcpy(o.file.mid, o.record.mid, sizeof o.file.mid);
	requests = f.requests;
	deliver_about(ME, CONTENT_ATTACHMENT_QUERY, BOB, &o.file, NULL);
	assert_int_equal(f.requests, requests);
	assert_int_equal(open_once(&o), QUIPU_OK);
}

static void opening_on_another_device_erases_it_in_any_order(void **state)
{
	struct once stored = new_once(BOB), late = new_once(BOB), unreadable = new_once(BOB);
	struct once request = new_once(STRANGER);
	uint8_t entry[33] = { [32] = 1 }; /* see read_times.c */
	struct msgrow row;

	(void)state;
	deliver_once(&stored);
	serve(&stored.file, 200);
	deliver_opened(&stored, BOB);
	assert_true(has_key(&stored));
	deliver_opened(&stored, ME);
	deliver_opened(&late, ME);
	deliver_once(&late);
	unreadable.record.form = CLIENT_UNREADABLE;
	unreadable.record.cls = CLASS_MESSAGE;
	AZ(runtime_enter(f.q, 0, NULL));
	assert_true(db_write(f.db) && receive_placeholder(f.q, &unreadable.record, "", &row));
	AZ(runtime_leave(f.q, 0, NULL));
	deliver_opened(&unreadable, ME);
	unreadable.id = row.id;
	put_be64(entry, STRANGER);
	memcpy(entry + 8, request.record.mid, sizeof request.record.mid);
	deliver_once(&request);
	runtime_fixture_deliver(&f, runtime_fixture_record(&f, ME, ME),
				&(struct content){ .kind = CONTENT_READ_TIMES,
						   .data = bytes_of(entry, sizeof entry) });
	run();
	assert_false(has_key(&stored) || has_key(&late) || has_key(&request));
	assert_int_equal(view_state(&unreadable), QUIPU_VIEW_OPENED);
	assert_int_equal(f.files.files.len, 0);
}

static void its_sender_cannot_open_it_and_forgets_the_key(void **state)
{
	struct once o = new_once(ME);

	(void)state;
	deliver_once(&o);
	assert_null(transfer_of(&o.file));
	assert_int_equal(open_once(&o), QUIPU_ERR_DENIED);
	deliver_opened(&o, MALLORY);
	assert_int_equal(view_state(&o), QUIPU_VIEW_UNOPENED);
	deliver_opened(&o, BOB);
	assert_int_equal(view_state(&o), QUIPU_VIEW_OPENED);
	assert_false(has_key(&o));
}

static void a_view_once_message_without_its_file_cannot_be_opened(void **state)
{
	struct once o = new_once(BOB);

	(void)state;
	runtime_fixture_deliver(&f, o.record, &(struct content){ .kind = CONTENT_VIEW_ONCE });
	deliver_once(&o);
	assert_int_equal(view_state(&o), QUIPU_VIEW_ELSEWHERE);
	assert_int_equal(open_once(&o), QUIPU_ERR_DENIED);
}

/* Replaces the device with one that has imported the message. */
static void import_once(struct once *o)
{
	struct timeline_cursor cursor = { 0 };
	struct buf record = BUF_INIT;

	deliver_once(o);
	assert_int_equal(timeline_export(f.q, &cursor, 0, &record), TIMELINE_RECORD_MESSAGE);
	assert_null(
		memmem(record.data, record.len, o->file.pointer.key, sizeof o->file.pointer.key));
	teardown(NULL);
	setup(NULL);
	f.lamport = f.inbox = 100;
	AZ(runtime_enter(f.q, 0, NULL));
	assert_int_equal(timeline_import(f.q, buf_bytes(&record)), TIMELINE_RECORD_MESSAGE);
	AZ(runtime_leave(f.q, 0, NULL));
	buf_release(&record);
}

static void advance_cursor(uint64_t n)
{
	f.q->engine->meta.cursor = n;
}

static void a_backup_lacks_the_key_and_stops_a_replay(void **state)
{
	struct once o = new_once(BOB);

	(void)state;
	import_once(&o);
	advance_cursor(o.record.n);
	deliver_once(&o);
	assert_int_equal(view_state(&o), QUIPU_VIEW_ELSEWHERE);
	assert_int_equal(open_once(&o), QUIPU_ERR_DENIED);
}

static void a_record_that_the_history_overtook_opens_once(void **state)
{
	struct once o = new_once(BOB);

	(void)state;
	import_once(&o);
	advance_cursor(o.record.n + 1);
	deliver_once(&o);
	assert_int_equal(view_state(&o), QUIPU_VIEW_UNOPENED);
	serve(&o.file, 200);
	AZ(open_once(&o));
	deliver_once(&o);
	assert_int_equal(view_state(&o), QUIPU_VIEW_OPENED);
	assert_false(has_key(&o));
}

static void another_identity_key_cannot_fill_an_imported_message(void **state)
{
	struct once o = new_once(BOB);

	(void)state;
	/* The tag 0 stands for an unknown key. */
	for (uint64_t tag = 0; tag < 2; tag++) {
		teardown(NULL);
		setup(NULL);
		o.record.identity = tag;
		import_once(&o);
		advance_cursor(o.record.n + 1);
		o.record.identity = 2;
		deliver_once(&o);
		assert_int_equal(view_state(&o), QUIPU_VIEW_ELSEWHERE);
	}
	o.record.identity = 1;
	deliver_once(&o);
	assert_int_equal(view_state(&o), QUIPU_VIEW_UNOPENED);
}

static void an_overtaken_record_stays_closed_if_another_device_has_opened_it(void **state)
{
	struct once o = new_once(BOB);

	(void)state;
	import_once(&o);
	deliver_opened(&o, ME);
	advance_cursor(o.record.n + 1);
	deliver_once(&o);
	assert_int_equal(view_state(&o), QUIPU_VIEW_OPENED);
	assert_false(has_key(&o));
}

/* Imports a message with a photo when the server's clock and the device's are ahead of it by the
 * given numbers of days. Returns true if the photo is queued for download. */
static bool imported_photo_is_queued(unsigned server_days, unsigned device_days)
{
	struct timeline_cursor cursor = { 0 };
	struct file file = new_file(32);
	struct buf record = BUF_INIT;
	struct attachment_row row;

	receive(BOB, &file, 0);
	assert_int_equal(timeline_export(f.q, &cursor, 0, &record), TIMELINE_RECORD_MESSAGE);
	teardown(NULL);
	setup(NULL);
	f.now_ms += server_days * DAY_MS;
	f.clock_error_ms = ((int64_t)device_days - server_days) * (int64_t)DAY_MS;
	runtime_fixture_go_live(&f);
	AZ(runtime_enter(f.q, 0, NULL));
	assert_int_equal(timeline_import(f.q, buf_bytes(&record)), TIMELINE_RECORD_MESSAGE);
	assert_true(catalog_get(f.q, db_scalar(f.db, "SELECT max(id) FROM attachments", ""), &row));
	AZ(runtime_leave(f.q, 0, NULL));
	buf_release(&record);
	teardown(NULL);
	setup(NULL);
	return row.step == FETCH_QUEUED;
}

static void imported_file_is_downloaded_unless_both_clocks_make_it_old(void **state)
{
	(void)state;
	assert_true(imported_photo_is_queued(29, 29));
	assert_false(imported_photo_is_queued(31, 31));
	assert_true(imported_photo_is_queued(7300, 0));
	assert_true(imported_photo_is_queued(0, 7300));
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(a_request_is_not_downloaded_until_it_is_accepted),
		T(many_files_of_one_account_do_not_hold_up_those_of_others),
		T(one_account_has_a_daily_budget),
		T(imported_file_is_downloaded_unless_both_clocks_make_it_old),
		T(short_storage_pauses_downloads_with_a_warning_and_deletes_nothing),
		T(an_object_with_another_digest_is_not_stored),
		T(a_file_is_shared_only_by_pointers_with_its_key),
		T(usage_counts_a_shared_file_once_in_each_conversation),
		T(a_removed_copy_is_downloaded_again_only_for_a_reader),
		T(the_file_of_an_unsent_forward_is_not_removed),
		T(a_file_disappears_with_its_message),
		T(a_deletion_that_was_interrupted_is_completed_by_the_next_run),
		T(only_the_author_and_this_account_can_name_another_object),
		T(an_author_cannot_keep_a_download_running_or_replace_a_stored_object),
		T(members_of_groups_cannot_spend_the_budget_of_contacts),
		T(queries_are_accepted_only_from_the_conversation_and_within_a_limit),
		T(unknown_field_of_a_pointer_is_harmless_at_any_depth),
		T(a_view_once_message_opens_once_and_is_erased_first),
		T(a_view_once_file_is_not_an_attachment),
		T(a_view_once_message_without_its_file_cannot_be_opened),
		T(opening_on_another_device_erases_it_in_any_order),
		T(its_sender_cannot_open_it_and_forgets_the_key),
		T(a_backup_lacks_the_key_and_stops_a_replay),
		T(a_record_that_the_history_overtook_opens_once),
		T(another_identity_key_cannot_fill_an_imported_message),
		T(an_overtaken_record_stays_closed_if_another_device_has_opened_it),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
