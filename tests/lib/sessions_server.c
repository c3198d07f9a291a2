/* The REST endpoints of the session manager fixture's mock server: device lists, prekeys, and one
 * group with its change log. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/base64.h"
#include "client/http/http.h"
#include "tests/lib/sessions_fixture_impl.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- key directory -------------------------------------------------------- */

int mock_server_list_index(const struct sessions_fixture *f, uint64_t account)
{
	unsigned i;

	for (i = 0; i < f->n; i++)
		if (f->devices[i].account == account && f->lists[i].len)
			return (int)i;
	return -1;
}

void fixture_erase_lists(struct sessions_fixture *f, unsigned i)
{
	buf_clear(&f->lists[i]);
	keylog_model_add_list(&f->key_log, f->devices[i].account, buf_bytes(&f->lists[i]));
}

static void decode_base64_field(const char *body, const char *name, struct buf *out)
{
	json_t *o = json_loads(body, 0, NULL);
	const char *s = json_string_value(json_object_get(o, name));

	AN(s && base64url_get(out, s, strlen(s)));
	json_decref(o);
}

/* Appends a change to the group's log and notifies each account that is a member before or after
 * the change. */
static void publish_group_change(struct sessions_fixture *f, const struct groupchange *c,
				 const void *p, size_t n, const struct groupstate *before)
{
	unsigned i, k;

	for (i = 0; i < f->n; i++) {
		uint64_t account = f->devices[i].account;
		struct inbox_record *r;

		for (k = 0; k < i && f->devices[k].account != account; k++)
			;
		if (k < i || (!groupstate_role(before, account) &&
			      !groupstate_role(&f->group_state, account)))
			continue;
		r = mock_server_append_record(f, account);
		r->cls = 7;
		r->group = c->group;
		buf_put(&r->body, p, n);
	}
	buf_lv(&f->changes, p, n);
}

/* If the account is a group member, records its new device list epoch as a group change. */
static void record_device_list_change(struct sessions_fixture *f, uint64_t account, uint32_t list)
{
	struct groupstate before = f->group_state;
	struct buf b = BUF_INIT;
	struct groupchange c;

	if (!groupstate_role(&f->group_state, account))
		return;
	groupstate_init_change(&f->group_state, &c, GROUPCHANGE_DEVICE, account, 0);
	c.number = list;
	groupchange_sign(&c, NULL, NULL);
	groupchange_encode(&b, &c);
	AZ(groupstate_apply(&f->group_state, &c));
	publish_group_change(f, &c, b.data, b.len, &before);
	buf_release(&b);
}

/* Writes a device-mismatch problem and returns true if the list names a removed device. */
static bool names_removed_device(const struct sessions_fixture *f, const struct devlist *l,
				 struct buf *out)
{
	unsigned i;

	for (i = 0; i < l->n; i++)
		if (mock_server_device_removed(f, l->account, l->devices[i].device))
			buf_printf(out, "%s%u", out->len ? "," : "{\"extra\":[",
				   l->devices[i].device);
	if (out->len)
		buf_puts(out, "]}");
	return out->len;
}

/* Stores a device list. Returns 409 unless it is a valid successor of the newest stored list. */
static unsigned put_list(struct sessions_fixture *f, const char *body, bool replay, struct buf *out)
{
	struct buf b = BUF_INIT;
	struct devlist l, old;
	unsigned i;

	decode_base64_field(body, "list", &b);
	AZ(devlist_decode(&l, b.data, b.len, NULL));
	AZ(devlist_verify(&l, NULL));
	for (i = 0; i < f->n; i++)
		if (f->devices[i].account == l.account)
			break;
	if (f->lists[i].len) {
		AZ(devlist_decode(&old, f->lists[i].data, f->lists[i].len, NULL));
		if (devlist_compare(&old, &l) > DEVLIST_REPLACED ||
		    (l.epoch != old.epoch && !replay && names_removed_device(f, &l, out))) {
			buf_release(&b);
			return 409;
		}
	}
	if (!f->lists[i].len || l.epoch != old.epoch)
		keylog_model_add_list(&f->key_log, l.account, buf_bytes(&b));
	if (f->lists[i].len)
		record_device_list_change(f, l.account, l.epoch);
	buf_release(&f->lists[i]);
	f->lists[i] = b;
	return 200;
}

static struct prekey_pool *find_prekey_pool(struct sessions_fixture *f, uint64_t account,
					    uint32_t device)
{
	unsigned i;

	for (i = 0; i < f->n; i++)
		if (f->devices[i].account == account && f->devices[i].device == device)
			return &f->prekey_pools[i];
	return NULL;
}

static void put_keys(struct sessions_fixture *f, const struct test_device *p, const char *body)
{
	struct prekey_pool *s = find_prekey_pool(f, p->account, p->device);
	struct prekeys *k = xmalloc(sizeof *k);
	struct buf b = BUF_INIT;
	unsigned i;

	decode_base64_field(body, "keys", &b);
	AZ(prekeys_decode(k, b.data, b.len, NULL));
	for (i = 0; i < k->n_signed; i++)
		s->keys.signed_keys[i] = k->signed_keys[i];
	if (k->n_signed)
		s->keys.n_signed = k->n_signed;
	s->keys.n_one_time = k->n_one_time;
	memcpy(s->keys.one_time, k->one_time, sizeof k->one_time);
	s->keys.n_kem = k->n_kem;
	memcpy(s->keys.kem, k->kem, sizeof k->kem);
	s->next_one_time = s->next_kem = 0;
	buf_release(&b);
	free(k);
}

static void write_bundle(struct buf *out, struct prekey_pool *s, const struct devlist_device *d,
			 uint32_t epoch)
{
	struct prekey_bundle *b = xcalloc(1, sizeof *b);
	struct buf bytes = BUF_INIT;
	unsigned i;

	b->device = d->device;
	b->list_epoch = epoch;
	memcpy(b->identity, d->identity, 32);
	for (i = 0; i < s->keys.n_signed; i++)
		if (s->keys.signed_keys[i].suite == PREKEY_SUITE_HYBRID)
			b->signed_key = s->keys.signed_keys[i];
	if (s->next_one_time < s->keys.n_one_time) {
		b->one_time = s->keys.one_time[s->next_one_time++];
		b->has_one_time = true;
	}
	b->kem = s->keys.kem[s->next_kem];
	b->has_kem = true;
	if (b->kem.kind == PREKEY_ONE_TIME && s->next_kem + 1 < s->keys.n_kem)
		s->next_kem++;
	prekey_bundle_encode(&bytes, b);
	base64url_put(out, bytes.data, bytes.len);
	buf_release(&bytes);
	free(b);
}

bool mock_server_device_removed(const struct sessions_fixture *f, uint64_t account, uint32_t device)
{
	unsigned i;

	for (i = 0; i < f->n; i++)
		if (f->devices[i].account == account && f->devices[i].device == device)
			return f->devices[i].removed;
	return false;
}

static void claim_prekeys(struct sessions_fixture *f, uint64_t account, const char *body,
			  struct buf *out)
{
	json_t *o = json_loads(body, 0, NULL), *v;
	struct buf empty = BUF_INIT;
	struct devlist l;
	int index = mock_server_list_index(f, account);
	size_t i;

	f->prekey_claims++;
	AZ(devlist_decode(&l, f->lists[index].data, f->lists[index].len, NULL));
	buf_puts(out, "{\"bundles\":[");
	json_array_foreach(json_object_get(o, "devices"), i, v) {
		uint32_t device = (uint32_t)json_integer_value(v);
		const struct devlist_device *d = devlist_device(&l, device);
		struct prekey_pool *s = find_prekey_pool(f, account, device);

		if (!d || mock_server_device_removed(f, account, device))
			continue;
		if (!s || !s->keys.n_signed) {
			buf_printf(&empty, "%s%u", empty.len ? "," : "", device);
			continue;
		}
		buf_puts(out, out->data[out->len - 1] == '[' ? "\"" : ",\"");
		write_bundle(out, s, d, l.epoch);
		buf_puts(out, "\"");
	}
	buf_printf(out, "],\"epoch\":%u,\"empty\":[%.*s]}", l.epoch, (int)empty.len,
		   empty.len ? (const char *)empty.data : "");
	buf_release(&empty);
	json_decref(o);
}

/* ---- group ---------------------------------------------------------------- */

/* Applies a change as the real server does, except that signatures are left for the clients to
 * verify. */
static unsigned post_change(struct sessions_fixture *f, const char *body, struct buf *out)
{
	struct groupstate before = f->group_state;
	struct buf b = BUF_INIT;
	struct groupchange c;
	enum group_verdict v;
	unsigned status = 200;

	decode_base64_field(body, "change", &b);
	AZ(groupchange_decode(&c, b.data, b.len, NULL));
	if (c.action == f->refused_action) {
		buf_release(&b);
		return 503;
	}
	if (c.epoch == GROUPCHANGE_ANY_EPOCH) {
		groupstate_init_change(&before, &c, GROUPCHANGE_EVICTED, c.actor, 0);
		groupchange_sign(&c, NULL, NULL);
		buf_clear(&b);
		groupchange_encode(&b, &c);
	}
	v = groupstate_apply(&f->group_state, &c);
	if (v == GROUP_ACCEPTED)
		publish_group_change(f, &c, b.data, b.len, &before);
	else if (!groupstate_role(&f->group_state, c.actor) &&
		 !groupchange_verify_invite(&c, f->group_state.invite_key))
		status = 404;
	else
		status = 409;
	buf_clear(&b);
	base64url_put(&b, f->group_state.hash, sizeof f->group_state.hash);
	if (v == GROUP_STALE || v == GROUP_FORKED)
		buf_printf(out, "{\"type\":\"/problems/%s\",\"gepoch\":%u,\"hash\":\"%.*s\"}",
			   group_verdict_name(v), f->group_state.epoch, (int)b.len,
			   (const char *)b.data);
	else if (status != 200)
		buf_printf(out, "{\"type\":\"/problems/%s\"}", group_verdict_name(v));
	buf_release(&b);
	return status;
}

static unsigned get_changes(const struct sessions_fixture *f, const struct test_device *p,
			    unsigned from, struct buf *out)
{
	struct cursor c = cursor_of(f->changes.data, f->changes.len);
	const char *comma = "";
	unsigned index;
	size_t n;

	if (!groupstate_role(&f->group_state, p->account))
		return 404;
	buf_puts(out, "{\"changes\":[");
	for (index = 1;
	     cursor_left(&c) && !(f->changes_per_page && index >= from + f->changes_per_page);
	     index++) {
		const uint8_t *change = cursor_lv(&c, GROUPCHANGE_BYTES_MAX, &n);

		if (index < from)
			continue;
		buf_printf(out, "%s\"", comma);
		base64url_put(out, change, n);
		buf_puts(out, "\"");
		comma = ",";
	}
	buf_printf(out, "],\"complete\":%s}", cursor_left(&c) ? "false" : "true");
	return 200;
}

unsigned mock_server_handle_request(struct sessions_fixture *f, struct test_device *p,
				    const struct client_request *r, const char *body,
				    struct buf *out)
{
	uint64_t account;
	unsigned from;

	if (p->outage.path && strstr(r->path, p->outage.path)) {
		p->outage.failures++;
		buf_puts(out, p->outage.body);
		return p->outage.status;
	}
	if (strncmp(r->path, "/v1/groups", 10) == 0) {
		if (strcmp(r->method, "POST") == 0)
			return post_change(f, body, out);
		if (sscanf(r->path, "/v1/groups/%*x/messages?offset=%u", &from) == 1) {
			buf_puts(out, "{\"body\":\"");
			base64url_put(out, f->records[from - 1].body.data,
				      f->records[from - 1].body.len);
			buf_puts(out, "\"}");
			return 200;
		}
		AN(sscanf(r->path, "/v1/groups/%*x/changes?from=%u", &from) == 1);
		return get_changes(f, p, from, out);
	}
	if (strncmp(r->path, "/v1/devices/list", 16) == 0) {
		return put_list(f, body, strstr(r->path, "replay=1"), out);
	}
	if (strcmp(r->path, "/v1/keys") == 0) {
		put_keys(f, p, body);
		return 200;
	}
	if (strcmp(r->path, "/v1/keys/count") == 0) {
		struct prekey_pool *s = find_prekey_pool(f, p->account, p->device);

		buf_printf(out, "{\"onetime\":%u,\"kem\":%u}",
			   s->keys.n_one_time - s->next_one_time,
			   s->keys.n_kem ? s->keys.n_kem - 1 - s->next_kem : 0);
		return 200;
	}
	if (strncmp(r->path, "/v1/transparency/", 17) == 0) {
		f->list_requests++;
		keylog_model_search(p->key_log ? p->key_log : &f->key_log, r->path,
				    clock_wall_ms(&p->clock) / 1000, out);
		return 200;
	}
	AN(sscanf(r->path, "/v1/keys/%16" SCNx64 "/take", &account) == 1);
	if (mock_server_list_index(f, account) < 0)
		return 404;
	claim_prekeys(f, account, body, out);
	return 200;
}
