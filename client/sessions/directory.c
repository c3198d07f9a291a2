/* The client's JSON codec for the key directory, key transparency and group endpoints. */
#include "base/cluster/slot.h"
#include "base/codec/base64.h"
#include "base/codec/json_writer.h"
#include "base/proto/group_change.h"
#include "client/sessions/directory.h"
#include "client/store/store.h"

#include <jansson.h>
#include <string.h>

#define WITNESSES_MAX 16
#define WITNESS_KEY_MAX 300 /* characters */

static void encode_single_field(struct buf *body, const char *name, const struct buf *bytes)
{
	struct json_writer w = json_writer_open(body);

	json_put_base64url(&w, name, bytes->data, bytes->len);
	json_writer_close(&w);
}

void directory_encode_list(struct buf *body, const struct buf *list)
{
	encode_single_field(body, "list", list);
}

void directory_encode_keys(struct buf *body, const struct buf *prekeys)
{
	encode_single_field(body, "keys", prekeys);
}

void directory_encode_claim(struct buf *body, const uint32_t *devices, unsigned n)
{
	struct json_writer w = json_writer_open(body);

	json_begin_array(&w, "devices");
	for (unsigned i = 0; i < n; i++)
		json_put_u64(&w, NULL, devices[i]);
	json_writer_close(&w);
}

void directory_encode_change(struct buf *body, const struct buf *change, uint64_t seen)
{
	struct json_writer w = json_writer_open(body);

	json_put_base64url(&w, "change", change->data, change->len);
	json_put_u64(&w, "seen", seen);
	json_writer_close(&w);
}

void directory_encode_replay(struct buf *body, struct bytes change, const uint8_t *seal,
			     uint64_t seen)
{
	struct json_writer w = json_writer_open(body);

	json_put_base64url(&w, "change", change.data, change.len);
	json_put_base64url(&w, "seal", seal, GROUPCHANGE_SEAL_LEN);
	json_put_u64(&w, "seen", seen);
	json_writer_close(&w);
}

int directory_parse_body(const void *json, size_t n, struct buf *body)
{
	json_t *o = json_loadb(json, n, JSON_REJECT_DUPLICATES, NULL);
	const json_t *v = json_object_get(o, "body");
	bool valid = json_is_string(v) && json_string_length(v) * 3 / 4 <= CLIENT_BODY_MAX &&
		     base64url_get(body, json_string_value(v), json_string_length(v));

	json_decref(o);
	return valid ? 0 : ERR_FORMAT;
}

int directory_parse_change(const void *json, size_t n,
			   void (*item)(void *arg, const void *p, size_t n), void *arg)
{
	json_t *o = json_loadb(json, n, JSON_REJECT_DUPLICATES, NULL);
	const json_t *v = json_object_get(o, "change");
	struct buf b = BUF_INIT;
	bool valid = json_is_string(v) &&
		     base64url_get(&b, json_string_value(v), json_string_length(v));

	if (valid)
		item(arg, b.data, b.len);
	buf_release(&b);
	json_decref(o);
	return valid ? 0 : ERR_FORMAT;
}

static int parse_base64_array(const json_t *list, void (*item)(void *arg, const void *p, size_t n),
			      void *arg)
{
	int rv = json_is_array(list) ? 0 : ERR_FORMAT;
	struct buf b = BUF_INIT;
	json_t *v;
	size_t i;

	json_array_foreach(list, i, v) {
		const char *s = json_string_value(v);

		buf_clear(&b);
		if (!s || !base64url_get(&b, s, json_string_length(v))) {
			rv = ERR_FORMAT;
			break;
		}
		item(arg, b.data, b.len);
	}
	buf_release(&b);
	return rv;
}

static bool parse_base64(const json_t *v, struct buf *out)
{
	return json_is_string(v) && base64url_get(out, json_string_value(v), json_string_length(v));
}

int directory_parse_last_change(const char *json, size_t n, uint32_t *epoch,
				uint8_t hash[SHA256_LEN])
{
	json_t *o = json_loadb(json, n, JSON_REJECT_DUPLICATES, NULL);
	json_int_t number = json_integer_value(json_object_get(o, "gepoch"));
	struct buf b = BUF_INIT;
	bool valid = number > 0 && number < UINT32_MAX &&
		     parse_base64(json_object_get(o, "hash"), &b) && b.len == SHA256_LEN;

	if (valid) {
		*epoch = (uint32_t)number;
		memcpy(hash, b.data, SHA256_LEN);
	}
	buf_release(&b);
	json_decref(o);
	return valid ? 0 : ERR_FORMAT;
}

int directory_parse_seals(struct bytes json, const char *field, struct buf *seals)
{
	json_t *o = json_loadb((const char *)json.data, json.len, JSON_REJECT_DUPLICATES, NULL);
	bool valid = parse_base64(json_object_get(o, field), seals) && seals->len;

	json_decref(o);
	return valid ? 0 : ERR_FORMAT;
}

int directory_parse_replay(struct bytes json, uint32_t *epoch, bool *blocked)
{
	json_t *o = json_loadb((const char *)json.data, json.len, JSON_REJECT_DUPLICATES, NULL);
	const json_t *v = json_object_get(o, "gepoch");
	json_int_t number = json_is_integer(v) ? json_integer_value(v) : -1;

	*epoch = (uint32_t)number;
	*blocked = json_is_true(json_object_get(o, "blocked"));
	json_decref(o);
	return number >= 0 && number <= UINT32_MAX ? 0 : ERR_FORMAT;
}

static bool parse_head(const json_t *o, struct directory_search *s)
{
	const json_t *head = json_object_get(o, "head"), *v;
	json_int_t shards = json_integer_value(json_object_get(o, "shards"));
	json_int_t quorum = json_integer_value(json_object_get(o, "quorum"));
	const json_t *witnesses = json_object_get(o, "witnesses");
	struct buf b = BUF_INIT;
	bool valid = json_string_length(head) && parse_base64(json_object_get(o, "key"), &b) &&
		     b.len == sizeof s->key && shards > 0 && shards <= SLOT_COUNT && quorum >= 0 &&
		     json_array_size(witnesses) <= WITNESSES_MAX &&
		     (size_t)quorum <= json_array_size(witnesses);
	size_t i;

	if (valid) {
		buf_put(&s->head, json_string_value(head), json_string_length(head));
		memcpy(s->key, b.data, sizeof s->key);
		s->shards = (uint32_t)shards;
		s->lost_since_ms = (uint64_t)json_integer_value(json_object_get(o, "lost_since"));
		s->quorum = (uint8_t)quorum;
	}
	buf_clear(&b);
	if (parse_base64(json_object_get(o, "signature"), &b) && b.len == sizeof s->signature)
		memcpy(s->signature, b.data, b.len);
	json_array_foreach(witnesses, i, v) {
		valid = valid && json_is_string(v) && json_string_length(v) <= WITNESS_KEY_MAX;
		if (valid)
			buf_lv(&s->witnesses, json_string_value(v), json_string_length(v));
	}
	buf_release(&b);
	return valid;
}

int directory_parse_search(struct bytes json, struct directory_search *s, struct buf *lists)
{
	json_t *o = json_loadb((const char *)json.data, json.len, JSON_REJECT_DUPLICATES, NULL), *v;
	bool valid = parse_base64(json_object_get(o, "proof"), &s->proof) &&
		     (!json_object_get(o, "head") || parse_head(o, s));
	struct buf list = BUF_INIT;
	size_t i;

	json_array_foreach(json_object_get(o, "lists"), i, v) {
		buf_clear(&list);
		valid = valid && parse_base64(v, &list);
		buf_lv(lists, list.data, list.len);
	}
	buf_release(&list);
	json_decref(o);
	return valid ? 0 : ERR_FORMAT;
}

void directory_search_release(struct directory_search *s)
{
	buf_release(&s->head);
	buf_release(&s->proof);
	buf_release(&s->witnesses);
}

int directory_parse_changes(const char *json, size_t n, bool *complete,
			    void (*item)(void *arg, const void *p, size_t n), void *arg)
{
	json_t *o = json_loadb(json, n, JSON_REJECT_DUPLICATES, NULL);
	int rv = parse_base64_array(json_object_get(o, "changes"), item, arg);

	*complete = json_is_true(json_object_get(o, "complete"));
	json_decref(o);
	return rv;
}

int directory_parse_bundles(const char *json, size_t n,
			    void (*item)(void *arg, const void *p, size_t n), void *arg)
{
	json_t *o = json_loadb(json, n, JSON_REJECT_DUPLICATES, NULL);
	int rv = parse_base64_array(json_object_get(o, "bundles"), item, arg);

	json_decref(o);
	return rv;
}

static bool parse_positive_u32(const json_t *v, uint32_t *out)
{
	json_int_t i = json_integer_value(v);

	*out = (uint32_t)i;
	return i > 0 && i <= UINT32_MAX;
}

static bool parse_devices(const json_t *list, uint32_t *devices, unsigned *count)
{
	bool valid = json_is_array(list) && json_array_size(list) <= DEVLIST_DEVICES_MAX;
	const json_t *v;
	size_t i;

	*count = 0;
	json_array_foreach(list, i, v)
		valid = valid && parse_positive_u32(v, &devices[(*count)++]);
	return valid;
}

int directory_parse_empty_devices(const char *json, size_t n, uint32_t *epoch, uint32_t *devices,
				  unsigned *count)
{
	json_t *o = json_loadb(json, n, JSON_REJECT_DUPLICATES, NULL);
	bool valid = parse_devices(json_object_get(o, "empty"), devices, count) &&
		     parse_positive_u32(json_object_get(o, "epoch"), epoch);

	json_decref(o);
	return valid ? 0 : ERR_FORMAT;
}

int directory_parse_extra_devices(const char *json, size_t n, uint32_t *devices, unsigned *count)
{
	json_t *o = json_loadb(json, n, JSON_REJECT_DUPLICATES, NULL);
	bool valid = parse_devices(json_object_get(o, "extra"), devices, count) && *count;

	json_decref(o);
	return valid ? 0 : ERR_FORMAT;
}

int directory_parse_list_epoch(const char *json, size_t n, uint32_t *epoch)
{
	json_t *o = json_loadb(json, n, JSON_REJECT_DUPLICATES, NULL);
	const json_t *v = json_object_get(o, "list");
	bool valid = o && !json_array_size(json_object_get(o, "extra")) &&
		     (parse_positive_u32(v, epoch) || !json_integer_value(v));

	json_decref(o);
	return valid ? 0 : ERR_FORMAT;
}

int directory_parse_count(const char *json, size_t n, unsigned *one_time, unsigned *kem)
{
	json_t *o = json_loadb(json, n, JSON_REJECT_DUPLICATES, NULL);
	const json_t *a = json_object_get(o, "onetime"), *b = json_object_get(o, "kem");
	bool valid = json_is_integer(a) && json_is_integer(b) && json_integer_value(a) >= 0 &&
		     json_integer_value(a) < 100000 && json_integer_value(b) >= 0 &&
		     json_integer_value(b) < 100000;

	if (valid) {
		*one_time = (unsigned)json_integer_value(a);
		*kem = (unsigned)json_integer_value(b);
	}
	json_decref(o);
	return valid ? 0 : ERR_FORMAT;
}

uint64_t directory_cluster_epoch(const char *json, size_t n)
{
	json_t *o = json_loadb(json, n, JSON_REJECT_DUPLICATES, NULL);
	json_int_t epoch = json_integer_value(json_object_get(o, "cluster_epoch"));

	json_decref(o);
	return epoch > 0 ? (uint64_t)epoch : 0;
}

bool directory_is_problem(const char *json, size_t n, const char *type)
{
	json_t *o = json_loadb(json, n, JSON_REJECT_DUPLICATES, NULL);
	const char *found = json_string_value(json_object_get(o, "type"));
	bool matches = found && strcmp(found, type) == 0;

	json_decref(o);
	return matches;
}
