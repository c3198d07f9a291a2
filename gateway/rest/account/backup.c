/* Routes for the account's encrypted backup (docs/internals/backup.md). It consists of a root,
 * which a registration can fetch, and of media objects that POST /v1/media?backup=1 uploads.
 *
 *   GET    /v1/backup           Returns the {root}.
 *   PUT    /v1/backup           Replaces the {root}.
 *   DELETE /v1/backup           Deletes the root.
 *   GET    /v1/backup/objects   Lists the objects, and returns the quota.
 *   POST   /v1/backup/delete    Deletes {objects}.
 *
 * Whatever can destroy a backup needs the signature of the primary device. */
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "media/metadata/command.h"
#include "media/store/store.h"
#include "services/auth/auth.h"

#include <string.h>

static void on_root_loaded(void *arg, const struct auth_get_backup_response *res)
{
	struct http_req *r = arg;

	if (rest_failed(r, res->status))
		return;
	json_put_base64url(http_begin_json(r), "root", res->root.data, res->root.len);
	http_reply_json(r, 200);
}

static void get_root(struct http_req *r)
{
	rest_call(r, auth_get_backup(&(struct auth_get_backup_request){ rest_caller(r) },
				     on_root_loaded));
}

static void on_root_set(void *r, const struct auth_set_backup_response *res)
{
	if (!rest_signed_failed(r, res->status))
		http_reply(r, 204, NULL);
}

static void set_root(struct http_req *r, struct bytes root)
{
	const struct auth_set_backup_request req = { .caller = rest_caller(r),
						     .root = root,
						     .counter = r->signed_counter };

	rest_call(r, auth_set_backup(&req, on_root_set));
}

static void put_root(struct http_req *r)
{
	const struct buf *root = rest_parse_bytes(r, "root");

	if (root && !root->len)
		rest_bad_request(r, "root must not be empty");
	else if (root && root->len > BACKUP_ROOT_MAX)
		http_problem_status(r, ST_TOO_LARGE);
	else if (root && !r->env->conf->media.backup_quota)
		http_problem_status(r, ST_BACKUP_QUOTA);
	else if (root)
		set_root(r, buf_bytes(root));
}

static void delete_root(struct http_req *r)
{
	set_root(r, bytes_of(NULL, 0));
}

static void put_object_id(struct json_writer *w, const char *name, const uint8_t id[MEDIA_ID])
{
	char text[MEDIA_NAME_SIZE];

	media_id_format(text, id);
	json_put_string(w, name, text);
}

static void on_objects_listed(void *arg, const struct media_list_backup_response *res)
{
	static const uint8_t none[MEDIA_ID];
	struct http_req *r = arg;
	struct bytes objects = res->objects;
	struct media_backup_object object;
	struct json_writer *w;

	if (rest_failed(r, res->status))
		return;
	w = http_begin_json(r);
	json_put_u64(w, "quota", r->env->conf->media.backup_quota);
	if (memcmp(res->next, none, MEDIA_ID) != 0)
		put_object_id(w, "next", res->next);
	json_begin_array(w, "objects");
	while (media_backup_object_next(&objects, &object)) {
		json_begin_object(w, NULL);
		put_object_id(w, "id", object.id);
		json_put_u64(w, "size", object.size);
		json_put_base64url(w, "digest", object.digest, sizeof object.digest);
		json_put_bool(w, "complete", object.complete);
		json_end(w);
	}
	http_reply_json(r, 200);
}

static bool parse_object_id(uint8_t id[MEDIA_ID], const char *text)
{
	return text && strlen(text) == MEDIA_NAME_SIZE - 1 && media_id_parse(id, text);
}

static void get_objects(struct http_req *r)
{
	struct media_list_backup_request req = { .caller = rest_caller(r) };
	const char *after = http_query_param(r, "after");

	if (after && !parse_object_id(req.after, after))
		rest_bad_request(r, "after must be an object ID of 32 hex digits");
	else
		rest_call(r, media_list_backup(&req, on_objects_listed));
}

static void post_delete(struct http_req *r)
{
	uint8_t ids[BACKUP_PAGE_MAX][MEDIA_ID];
	json_t *o = rest_parse_body(r);
	const json_t *list = json_object_get(o, "objects");
	size_t n = json_array_size(list);
	const struct media_drop_backup_request req = { .caller = rest_caller(r),
						       .ids = bytes_of(ids, n * MEDIA_ID) };
	bool valid = n && n <= BACKUP_PAGE_MAX;

	for (size_t i = 0; valid && i < n; i++)
		valid = parse_object_id(ids[i], json_string_value(json_array_get(list, i)));
	if (valid)
		rest_call(r, media_drop_backup(&req, NULL));
	else if (o)
		rest_bad_request(r, "objects must be a list of 1 to 256 object IDs");
	json_decref(o);
}

static const struct http_route routes[] = {
	{ "GET", "/v1/backup", get_root, HTTP_AUTH_TOKEN, HTTP_BODY_NONE },
	{ "PUT", "/v1/backup", put_root, HTTP_AUTH_SIGNED, HTTP_BODY_KEYS },
	{ "DELETE", "/v1/backup", delete_root, HTTP_AUTH_SIGNED, HTTP_BODY_NONE },
	{ "GET", "/v1/backup/objects", get_objects, HTTP_AUTH_TOKEN, HTTP_BODY_NONE },
	{ "POST", "/v1/backup/delete", post_delete, HTTP_AUTH_SIGNED, HTTP_BODY_KEYS },
	{ 0 },
};

void rest_add_backup(struct http *h)
{
	http_add_routes(h, routes, NULL, NULL);
}
