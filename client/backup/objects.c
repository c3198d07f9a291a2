/* Keeps the `backup_objects` table and the server's objects in step. See objects.h. */
#include "client/backup/objects.h"
#include "base/codec/hex.h"

#include <stdio.h>

#define ID_TEXT_LEN (2 * BACKUP_OBJECT_LEN)
#define ID(id) DB_BLOB(id, BACKUP_OBJECT_LEN)

/* ---- The table --------------------------------------------------------------------------- */

/* An object that this device does not know may belong to the root of another. */
static void store(struct quipu *q, const struct backup_object *o, bool used)
{
	db_exec(q->db,
		"INSERT INTO backup_objects VALUES(?1, ?2, ?3, ?4, NULL, 1, ?5,"
		" ?4 AND NOT ?5, 0, (SELECT fingerprint FROM files WHERE id = ?6))"
		" ON CONFLICT DO UPDATE SET complete = ?4, listed = 1, used = ?5,"
		" fingerprint = coalesce(excluded.fingerprint, fingerprint)",
		"bbiiii", ID(o->id), DB_BLOB(o->digest, sizeof o->digest), o->size, o->complete,
		used, o->file);
}

void objects_add(struct quipu *q, const struct backup_object *o)
{
	store(q, o, true);
}

void objects_name_chunk(struct quipu *q, const struct backup_ref *ref)
{
	db_exec(q->db, "UPDATE backup_objects SET name = ?, used = 1 WHERE id = ?", "bb",
		DB_BLOB(ref->name, sizeof ref->name), ID(ref->object));
}

/* Reads a row of (id, size, complete), and marks it as used. */
static bool use(struct quipu *q, sqlite3_stmt *s, struct backup_object *o)
{
	bool found = db_step(q->db, s) && db_blob(s, 0).len == sizeof o->id;

	if (found) {
		memcpy(o->id, db_blob(s, 0).data, sizeof o->id);
		o->size = db_u64(s, 1);
		o->complete = db_u64(s, 2);
	}
	db_done(s);
	if (found)
		db_exec(q->db,
			"UPDATE backup_objects SET used = 1,"
			" fingerprint = (SELECT fingerprint FROM files WHERE id = ?) WHERE id = ?",
			"ib", o->file, ID(o->id));
	return found;
}

bool objects_use_file(struct quipu *q, const uint8_t digest[SHA256_LEN],
		      const struct attachment_row *row, struct backup_object *o)
{
	o->file = row->file;
	memcpy(o->digest, digest, sizeof o->digest);
	return use(q,
		   db_query(q->db,
			    "SELECT id, size, complete FROM backup_objects WHERE digest = ?"
			    " AND NOT (damaged AND ?) ORDER BY complete DESC, damaged, id",
			    "bi", DB_BLOB(digest, SHA256_LEN), row->stored),
		   o);
}

/* The digest must match too, because a sender can name any object in its pointer. */
bool objects_find_other_copy(struct quipu *q, const struct attachment *a, bool retry,
			     uint8_t object[BACKUP_OBJECT_LEN])
{
	struct bytes id;
	sqlite3_stmt *s;
	bool found;

	if (db_scalar(q->db,
		      "UPDATE backup_objects SET damaged = 1 WHERE id = ? AND digest = ?"
		      " RETURNING 1",
		      "bb", ID(object), DB_BLOB(a->digest, sizeof a->digest))) {
		found = memcmp(object, a->object, sizeof a->object) != 0;
		memcpy(object, a->object, sizeof a->object);
		return found;
	}
	s = db_query(q->db,
		     "SELECT id FROM backup_objects WHERE digest = ? AND complete"
		     " AND (? OR NOT damaged)",
		     "bi", DB_BLOB(a->digest, sizeof a->digest), retry);
	found = db_step(q->db, s) && (id = db_blob(s, 0)).len == BACKUP_OBJECT_LEN;
	if (found)
		memcpy(object, id.data, id.len);
	db_done(s);
	return found;
}

bool objects_use_chunk(struct quipu *q, struct backup_ref *ref)
{
	struct backup_object o = { 0 };

	if (!use(q,
		 db_query(q->db,
			  "SELECT id, size, complete FROM backup_objects"
			  " WHERE name = ? AND complete",
			  "b", DB_BLOB(ref->name, sizeof ref->name)),
		 &o))
		return false;
	memcpy(ref->object, o.id, sizeof o.id);
	return true;
}

void objects_set_root(struct quipu *q, bool certain)
{
	db_exec(q->db, "UPDATE backup_objects SET rooted = used AND name NOT NULL OR rooted AND ?",
		"i", !certain);
}

/* A device that has written or restored a root knows the names of all its chunks. Without this, a
 * stolen access token could fill the quota with objects that are spared for ever. */
void objects_release_unknown(const struct backup_run *run)
{
	struct db *db = run->op.q->db;

	if (run->other_key ||
	    (run->root.sequence &&
	     (run->root.sequence != run->state.sequence ||
	      !db_scalar(db, "SELECT 1 FROM backup_objects WHERE id = ? AND name NOT NULL", "b",
			 ID(run->root.manifest.object)))))
		return;
	db_exec(db, "UPDATE backup_objects SET rooted = 0 WHERE name IS NULL", "");
}

uint64_t objects_count_remote_files(struct quipu *q)
{
	return db_scalar(q->db,
			 "SELECT count(*) FROM backup_objects JOIN files USING(fingerprint)"
			 " WHERE complete AND NOT stored AND NOT unused",
			 "");
}

uint64_t objects_size(struct quipu *q)
{
	return db_scalar(q->db, "SELECT sum(size) FROM backup_objects", "");
}

/* ---- Listing ----------------------------------------------------------------------------- */

static bool parse_id(const json_t *value, uint8_t id[BACKUP_OBJECT_LEN])
{
	return json_string_length(value) == ID_TEXT_LEN &&
	       hex_decode(id, BACKUP_OBJECT_LEN, json_string_value(value));
}

static bool store_page(struct quipu *q, const json_t *objects)
{
	const json_t *item;
	size_t i;

	json_array_foreach(objects, i, item) {
		struct backup_object o = {
			.size = (uint64_t)json_integer_value(json_object_get(item, "size")),
			.complete = json_is_true(json_object_get(item, "complete"))
		};

		if (o.size > ATTACHMENT_LEN_MAX || !parse_id(json_object_get(item, "id"), o.id) ||
		    !json_get_bytes(json_object_get(item, "digest"), o.digest, sizeof o.digest))
			return false;
		store(q, &o, false);
	}
	return true;
}

static void request_page(struct backup_run *run, const char *after);

static void on_page(struct runtime_op *op, const struct runtime_response *r)
{
	const json_t *objects = json_object_get(r->json, "objects");
	const json_t *next = json_object_get(r->json, "next");
	struct backup_run *run = (struct backup_run *)op;
	uint8_t id[BACKUP_OBJECT_LEN];

	/* The server also pages through the objects that await garbage collection. */
	run->listed += BACKUP_PAGE_MAX;
	if (!r->ok || !json_is_array(objects) || json_array_size(objects) > BACKUP_PAGE_MAX ||
	    run->listed > 2 * BACKUP_OBJECTS_MAX || (next && !parse_id(next, id)) ||
	    !store_page(op->q, objects)) {
		runtime_op_fail_response(op, r, run->action);
	} else if (next) {
		request_page(run, json_string_value(next));
	} else {
		db_exec(op->q->db, "DELETE FROM backup_objects WHERE NOT listed", "");
		run->state.quota = (uint64_t)json_integer_value(json_object_get(r->json, "quota"));
		backup_store_state(run);
		run->next(run);
	}
}

static void request_page(struct backup_run *run, const char *after)
{
	char path[80];

	snprintf(path, sizeof path, "/v1/backup/objects%s%s", *after ? "?after=" : "", after);
	runtime_op_request(&run->op, &(struct runtime_request){ .method = "GET", .path = path },
			   on_page);
}

void objects_list(struct backup_run *run, void (*next)(struct backup_run *run))
{
	run->next = next;
	db_exec(run->op.q->db, "UPDATE backup_objects SET listed = 0", "");
	request_page(run, "");
}

/* ---- Deleting ---------------------------------------------------------------------------- */

static void on_deleted(struct runtime_op *op, const struct runtime_response *r)
{
	struct backup_run *run = (struct backup_run *)op;

	if (r->ok)
		objects_sweep(run, run->spare_root, run->next);
	else
		runtime_op_fail_response(op, r, run->action);
}

/* The rows go first. A request whose response is lost may still be carried out, and a chunk that
 * has lost its name is never used again. */
void objects_sweep(struct backup_run *run, bool spare_root, void (*next)(struct backup_run *run))
{
	struct runtime_request request = { .method = "POST",
					   .path = "/v1/backup/delete",
					   .sign = true };
	struct db *db = run->op.q->db;
	sqlite3_stmt *s = db_query(db,
				   "DELETE FROM backup_objects WHERE id IN (SELECT id FROM"
				   " backup_objects WHERE NOT used AND NOT (rooted AND ?) LIMIT ?)"
				   " RETURNING lower(hex(id))",
				   "ii", spare_root, BACKUP_PAGE_MAX);
	json_t *ids = json_array();

	while (db_step(db, s))
		json_array_append_new(ids, json_string((const char *)sqlite3_column_text(s, 0)));
	run->next = next;
	run->spare_root = spare_root;
	if (json_array_size(ids)) {
		request.json = json_pack("{s:o}", "objects", ids);
		runtime_op_request(&run->op, &request, on_deleted);
	} else {
		json_decref(ids);
		next(run);
	}
}
