/* What the hostile server does to a group without any key. See cast.h. */
#include "base/proto/message_class.h"
#include "tests/system/groups/cast.h"

#include <inttypes.h>
#include <stdio.h>

struct victim *victim_of(const struct device *d)
{
	FOR_VICTIMS(v)
	if (v->d == d && cast.group)
		return v;
	return NULL;
}

/* ---- Records ----------------------------------------------------------------------------- */

static bool is_notice(const struct wire *w)
{
	return wire_u(w, W_GROUP) == cast.group && wire_u(w, W_CLASS) == CLASS_EVENT;
}

static void observe_notice(struct victim *v, const struct wire *w)
{
	const struct groupstate *s = view_of(v);
	struct groupchange c;

	if (s && is_notice(w) && wire_has(w, W_BODY) &&
	    !groupchange_decode(&c, w->b[W_BODY].p, w->b[W_BODY].n, NULL) &&
	    (!memcmp(c.previous, s->hash, SHA256_LEN) || !memcmp(c.hash, s->hash, SHA256_LEN)))
		memcpy(v->noticed, c.hash, SHA256_LEN);
}

static bool deliver(struct victim *v, const struct wire *w)
{
	bool delivered = hostile_deliver(v->d, w);

	if (delivered)
		observe_notice(v, w);
	return delivered;
}

/* A dropped record that is replayed later has been reordered. */
bool group_server_on_frame(struct device *d, struct wire *frame)
{
	struct victim *v = victim_of(d);
	struct buf b = BUF_INIT;

	if (v && frame->u[W_T] == WIRE_CAUGHT_UP)
		return !v->never_caught_up;
	if (!v || frame->u[W_T] != WIRE_DELIVER || world.phase == PHASE_SETUP)
		return true;
	wire_encode(frame, WIRE_CBOR, &b);
	buf_lv(&v->records, b.data, b.len);
	buf_release(&b);
	if ((v->frozen && is_notice(frame)) || one_in(6)) {
		count("hostile server: records dropped");
		return false;
	}
	observe_notice(v, frame);
	return true;
}

bool group_server_deliver(struct victim *v, const struct attacker *from, unsigned message_class,
			  const uint8_t mid[16], struct bytes body)
{
	const uint64_t lamport = delivery_lamport(v->d->q->engine);
	struct wire w;

	wire_start(&w, WIRE_DELIVER);
	wire_set(&w, W_GROUP, cast.group);
	wire_set(&w, W_FROM, from ? from->account : cast.victims[CREATOR].d->user->id);
	wire_set(&w, W_DEV, from ? from->device : 0);
	wire_set(&w, W_SEQ, 1);
	wire_put(&w, W_MID, mid ? mid : view_of(v)->hash, 16);
	wire_set(&w, W_LAMPORT, one_in(4) ? random_below(lamport + 1) : lamport);
	wire_set(&w, W_STAMP, lamport);
	wire_set(&w, W_TIME, clock_wall_ms(v->d->q->clock));
	wire_set(&w, W_CLASS, message_class);
	wire_set(&w, W_FLAGS, 0);
	if (body.len)
		wire_put(&w, W_BODY, body.data, body.len);
	return deliver(v, &w);
}

void group_server_replay(struct victim *v)
{
	const struct buf *records =
		&cast.victims[one_in(4) ? random_below(VICTIMS) : (uint64_t)(v - cast.victims)]
			 .records;
	struct cursor c = cursor_of(records->data, records->len);
	const struct attacker *impostor = &cast.attackers[random_below(ATTACKERS)];
	struct bytes chosen = { 0 }, frame;
	struct wire w;

	for (unsigned n = 1; cursor_left(&c); n++) {
		frame.data = cursor_lv(&c, SIZE_MAX, &frame.len);
		chosen = one_in(n) ? frame : chosen;
	}
	if (!chosen.len)
		return;
	AZ(wire_decode(&w, WIRE_CBOR, WIRE_SERVER, chosen.data, chosen.len, NULL, NULL));
	if (one_in(4)) {
		wire_set(&w, W_FROM, impostor->account);
		wire_set(&w, W_DEV, impostor->device);
	}
	if (!deliver(v, &w))
		return;
	count("hostile server: records replayed");
	/* An honest server delivers a direct message from the backup before the device catches up.
	 * If it comes later, its head of the former key log is a reason for an alert. */
	if (!wire_u(&w, W_GROUP) && wire_u(&w, W_TIME) < world.restored_ms)
		v->d->got_stale_record = true;
}

/* ---- Responses --------------------------------------------------------------------------- */

/* If such a change is withheld until the cutoff, the device rightly rejects it afterwards. */
static bool has_change_of_old_list(const json_t *page)
{
	struct buf b = BUF_INIT;
	struct groupchange c;
	bool found = false;
	json_t *item;
	size_t i;

	json_array_foreach(json_object_get(page, "changes"), i, item) {
		buf_clear(&b);
		found |= json_get_buf(item, &b) && !groupchange_decode(&c, b.data, b.len, NULL) &&
			 c.device && c.actor == cast.attackers[LAPTOP].account &&
			 c.list.epoch < cast.removal_epoch;
	}
	buf_release(&b);
	return found;
}

static void respond_to_fetch(struct victim *v, struct forged_response *response)
{
	json_t *changes;

	if (now_us() < v->refused_until_us) {
		response->status = (unsigned)PICK(0, 404, 429, 503);
		count("hostile server: fetches refused");
		return;
	}
	if (v->frozen || v->offered.len) {
		v->d->deceived |= has_change_of_old_list(response->json);
		changes = json_array();
		if (v->offered.len)
			json_array_append_new(changes, json_bytes(v->offered.data, v->offered.len));
		buf_clear(&v->offered);
		json_decref(response->json);
		*response = (struct forged_response){ 200, json_pack("{s:o, s:b}", "changes",
								     changes, "complete", true) };
	}
	if (response->status == 200)
		v->fetched_us = now_us();
}

void group_server_on_response(struct device *d, const struct client_request *request,
			      struct forged_response *response)
{
	struct victim *v = victim_of(d);
	char path[48];

	snprintf(path, sizeof path, "/v1/groups/%016" PRIx64 "/changes", cast.group);
	if (!v || strncmp(request->path, path, strlen(path)))
		return;
	if (!strcmp(request->method, "GET"))
		respond_to_fetch(v, response);
	else if (v->forked && d->withheld)
		response->status = 200; /* the change exists only for its author */
}
