/* libquipu's module for this account's profile, which it synchronizes in both directions: the
 * device fetches the profile, keeps the newer version, and publishes that if the server lacks it.
 * This happens when the device list changes, and when CRDT_PROFILE shows that another device has
 * made a change. Each outgoing chat message and group announcement has the profile's key and
 * version. */
#include "base/alloc.h"
#include "client/contacts/backoff.h"
#include "client/contacts/group_info.h"
#include "client/contacts/own_profile.h"
#include "client/contacts/profile_fetch.h"
#include "client/content/text.h"
#include "client/runtime/if_match.h"
#include "client/sessions/account_state.h"

#include <stdlib.h>

#define FUTURE_MAX_S 3600 /* by which a genuine version can be ahead of the clock */

static_assert(QUIPU_NAME_MAX == PROFILE_NAME_LEN_MAX && QUIPU_PICTURE_MAX == CONTENT_PICTURE_MAX,
	      "the API and the format must have the same limits");

struct own_profile {
	bool running;		/* a background operation is in progress */
	struct backoff backoff; /* after a failed request */
	bool loaded;		/* the next four fields are up to date */
	uint8_t key[PROFILE_KEY_LEN];
	uint64_t version;    /* of the local profile, or 0 */
	uint64_t published;  /* the version that the server is known to have, or 0 */
	uint32_t list_epoch; /* of that version's signer */
	uint64_t fetched;    /* the value of CRDT_PROFILE that caused the last fetch */
	bool due;	     /* it must be synchronized */
};

static void derive_own_key(struct quipu *q, uint8_t key[PROFILE_KEY_LEN])
{
	uint8_t state_key[PRIM_KEY];

	sessions_state_key(q->sessions, state_key);
	profile_derive_key(key, state_key);
	prim_wipe(state_key, sizeof state_key);
}

static void load_own(struct quipu *q)
{
	struct own_profile *p = q->own_profile;
	struct profile_key k;

	if (p->loaded)
		return;
	p->loaded = true;
	p->version = profile_version(q, q->account);
	p->published = 0;
	derive_own_key(q, p->key);
	profile_key_get(q, q->account, &k);
	if (memcmp(k.key, p->key, sizeof k.key) == 0)
		p->published = k.version;
	p->list_epoch = k.signer.list_epoch;
	prim_wipe(&k, sizeof k);
}

/* Each profile key has its own entry in CRDT_PROFILE, whose value can only rise. */
static struct bytes shared_key(struct quipu *q)
{
	load_own(q);
	return bytes_of(q->own_profile->key, 8);
}

static uint64_t shared_version(struct quipu *q)
{
	const struct bytes key = shared_key(q);
	const struct crdt_entry *entry = crdt_find(runtime_account_state(q), CRDT_PROFILE, key);

	return entry ? entry->number : 0;
}

static uint64_t next_version(struct quipu *q, uint64_t previous)
{
	uint64_t now = clock_wall_ms(q->clock) / 1000;

	return now > previous ? now : previous + 1;
}

void own_profile_import(struct quipu *q, const struct user_profile *p)
{
	if (p->version > profile_version(q, q->account))
		profile_put(q, q->account, p);
	q->own_profile->loaded = false;
}

/* ---- Synchronizing ----------------------------------------------------------------------- */

struct profile_op {
	struct runtime_op op;
	uint8_t key[PROFILE_KEY_LEN];
	uint64_t wanted; /* the value of CRDT_PROFILE when the operation started */
	bool set_name, set_picture;
	struct buf name, picture;
	struct buf sent;	      /* the encoded profile that is being published */
	struct group_identity signer; /* of that one, or else of the server's */
	unsigned conflicts;
	enum { LIST_UNCHECKED, LIST_AWAITED, LIST_CHECKED } list; /* see on_own_fetched() */
};

static void release_op(struct runtime_op *op)
{
	struct profile_op *o = (struct profile_op *)op;

	prim_wipe_buf(&o->name);
	prim_wipe_buf(&o->picture);
	prim_wipe_buf(&o->sent);
	if (!op->user && op->q->own_profile) {
		op->q->own_profile->running = false;
		runtime_wake(op->q);
	}
}

static void fail_request(struct runtime_op *op, const struct runtime_response *r,
			 const char *action)
{
	if (!op->user)
		backoff_fail(&op->q->own_profile->backoff, op->q);
	runtime_op_fail_response(op, r, action);
}

static void fail_without_list(struct runtime_op *op)
{
	fail_request(op, &(struct runtime_response){ .detail = "cannot fetch the device list" },
		     "cannot publish the profile");
}

/* Returns false while this device has no list. */
static bool get_own_signer(struct quipu *q, struct profile_signer *signer)
{
	struct buf b = BUF_INIT;
	int rv;

	sessions_encode_own_list(q->sessions, &b);
	rv = devlist_decode(&signer->list, b.data, b.len, NULL);
	signer->device = q->device;
	buf_release(&b);
	return rv == 0;
}

/* Stores the server's profile if it is newer, and returns its version, or 0 if it is invalid. An
 * edit counts also under an earlier list, unless its device was removed. */
static uint64_t merge_own(struct profile_op *o, const struct devlist *own,
			  const struct runtime_response *r)
{
	const struct group_identity identity = group_identity_of(own);
	struct remote_profile remote = { 0 };
	const struct devlist *l = &remote.signer.list;
	struct quipu *q = o->op.q;
	bool valid = profile_read_response(r, q->account, o->key, &remote) &&
		     group_identity_owns(&identity, l) &&
		     (l->epoch >= own->epoch || devlist_device(own, remote.signer.device));

	if (valid && remote.profile.version > profile_version(q, q->account))
		profile_put(q, q->account, &remote.profile);
	o->signer = valid ? group_identity_of(l) : identity;
	prim_wipe_buf(&remote.storage);
	return valid ? remote.profile.version : 0;
}

static void finish_own(struct profile_op *o, uint64_t published)
{
	struct quipu *q = o->op.q;
	struct profile_key k;

	profile_key_get(q, q->account, &k);
	if (published && memcmp(k.key, o->key, sizeof k.key) != 0)
		group_table_check_profiles(q, 0);
	k = (struct profile_key){ .version = published, .signer = o->signer };
	memcpy(k.key, o->key, sizeof k.key);
	if (published)
		profile_key_put(q, q->account, &k);
	prim_wipe(&k, sizeof k);
	q->own_profile->loaded = false;
	q->own_profile->fetched = o->wanted;
	runtime_op_succeed(&o->op);
}

static void fetch(struct profile_op *o);

static void on_published(struct runtime_op *op, const struct runtime_response *r)
{
	struct profile_op *o = (struct profile_op *)op;
	struct user_profile p;

	if (r->status == 412 && ++o->conflicts < IF_MATCH_CONFLICTS_MAX) {
		fetch(o);
	} else if (!r->ok || profile_decode(&p, buf_bytes(&o->sent))) {
		fail_request(op, r, "cannot publish the profile");
	} else {
		if (p.version > profile_version(op->q, op->q->account))
			profile_put(op->q, op->q->account, &p);
		finish_own(o, p.version);
	}
}

static void publish(struct profile_op *o, struct user_profile *p,
		    const struct profile_signer *signer, const struct runtime_response *r)
{
	struct buf blob = BUF_INIT;
	char headers[IF_MATCH_SIZE];
	struct runtime_request request = { .method = "PUT",
					   .path = "/v1/profile",
					   .headers = headers };

	/* A copy for a new key must not supersede an edit that this device has not seen. */
	if (o->set_name || o->set_picture || p->version == 1)
		p->version = next_version(o->op.q, p->version);
	else
		p->version++;
	if (o->set_name)
		p->name = buf_bytes(&o->name);
	if (o->set_picture)
		p->picture = buf_bytes(&o->picture);
	prim_wipe_buf(&o->sent);
	profile_encode(p, &o->sent);
	o->signer = group_identity_of(&signer->list);
	profile_encrypt(o->key, p, signer, &sessions_identity(o->op.q->sessions)->ik, o->op.q->rand,
			&blob);
	if_match_headers(headers, r);
	request.json = json_pack("{s:o}", "profile", json_bytes(blob.data, blob.len));
	runtime_op_request(&o->op, &request, on_published);
	buf_release(&blob);
}

/* A linked device may have missed a removal, and must not publish under the key that the removed
 * device knows. It therefore fetches the device list first. */
static void on_own_fetched(struct profile_op *o, const struct runtime_response *r)
{
	struct buf storage = BUF_INIT;
	struct profile_signer signer;
	struct user_profile local;
	uint64_t remote;

	if (!get_own_signer(o->op.q, &signer)) {
		fail_without_list(&o->op);
		return;
	}
	derive_own_key(o->op.q, o->key);
	remote = merge_own(o, &signer.list, r);
	o->op.q->own_profile->loaded = false;
	profile_get(o->op.q, o->op.q->account, &local, &storage);
	if (!o->set_name && !o->set_picture && local.version <= remote &&
	    o->signer.list_epoch >= signer.list.epoch) {
		finish_own(o, remote);
	} else if (o->list == LIST_CHECKED || sessions_is_primary(o->op.q->sessions)) {
		publish(o, &local, &signer, r);
	} else {
		o->list = LIST_AWAITED;
		sessions_lookup(o->op.q->sessions, o->op.q->account);
	}
	prim_wipe_buf(&storage);
}

static void on_fetched(struct runtime_op *op, const struct runtime_response *r)
{
	if (!r->ok && r->status != 404) {
		fail_request(op, r, "cannot fetch the profile");
		return;
	}
	op->q->own_profile->backoff = (struct backoff){ 0 };
	on_own_fetched((struct profile_op *)op, r);
}

static void fetch(struct profile_op *o)
{
	profile_request(&o->op, o->op.q->account, on_fetched);
}

static void poll_own(struct runtime_op *op)
{
	struct profile_op *o = (struct profile_op *)op;

	if (o->list != LIST_AWAITED)
		return;
	if (sessions_lookup_failed(op->q->sessions, o->op.q->account)) {
		fail_without_list(op);
	} else if (!sessions_lookup_pending(op->q->sessions, o->op.q->account)) {
		o->list = LIST_CHECKED;
		fetch(o);
	}
}

static void resume_own(struct runtime_op *op)
{
	struct profile_op *o = (struct profile_op *)op;

	o->list = LIST_UNCHECKED;
	fetch(o);
}

/* `user` is NULL for background work. */
static struct profile_op *start_op(struct quipu *q, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct profile_op),
						     .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE,
						     .poll = poll_own,
						     .resume = resume_own,
						     .release = release_op };
	struct profile_op *o = runtime_op_start(q, &type, user);

	if (!o)
		return NULL;
	o->wanted = shared_version(q);
	if (sessions_unlisted(q->sessions))
		runtime_op_fail(&o->op, QUIPU_ERR_DENIED, "not-linked",
				"cannot access the profile: this device is not linked");
	else
		fetch(o);
	return o;
}

int own_profile_refresh(struct quipu *q, struct quipu_op *user)
{
	return start_op(q, user) ? QUIPU_OK : user->error.code;
}

int quipu_set_profile(struct quipu *q, const char *name, const struct quipu_picture *picture,
		      struct quipu_op *user)
{
	struct buf text = BUF_INIT;
	struct profile_op *o = NULL;
	struct err e;

	if (name && text_normalize_name(&text, bytes_text(name), QUIPU_NAME_MAX, &e))
		runtime_op_reject(user, QUIPU_ERR_INVALID, "name", "invalid profile name: %s",
				  e.msg);
	else if (picture && picture->size > QUIPU_PICTURE_MAX)
		runtime_op_reject(
			user, QUIPU_ERR_INVALID, "picture",
			"cannot set the profile: the picture is %zu bytes, the limit is %d",
			picture->size, QUIPU_PICTURE_MAX);
	else
		o = start_op(q, user);
	if (!o) {
		prim_wipe_buf(&text);
		return user->error.code;
	}
	o->set_name = name != NULL;
	o->name = text;
	o->set_picture = picture != NULL;
	if (picture && picture->size)
		buf_put(&o->picture, picture->data, picture->size);
	return QUIPU_OK;
}

/* ---- Module ------------------------------------------------------------------------------ */

static void on_open(struct quipu *q)
{
	q->own_profile = xcalloc(1, sizeof *q->own_profile);
}

static void on_close(struct quipu *q)
{
	prim_wipe(q->own_profile, sizeof *q->own_profile);
	free(q->own_profile);
	q->own_profile = NULL;
}

static void on_started(struct quipu *q)
{
	q->own_profile->loaded = false;
	q->own_profile->fetched = 0;
}

static void on_invalidate(struct quipu *q)
{
	q->own_profile->loaded = false;
}

/* A registration's name becomes the profile. Its version is 1, so that any profile on the server or
 * in an export replaces it. A backup brings its own, which publishing this one would supersede. */
static void on_new_device(struct quipu *q, const struct runtime_new_device *d)
{
	struct buf text = BUF_INIT;

	if (d->identity && !d->grant && !d->backup && d->name && !profile_version(q, d->account) &&
	    text_normalize_name(&text, bytes_text(d->name), QUIPU_NAME_MAX, NULL) == 0)
		profile_put(q, d->account,
			    &(struct user_profile){ .version = 1, .name = buf_bytes(&text) });
	prim_wipe_buf(&text);
}

static void on_delivery(struct quipu *q, const struct delivery_event *ev, const struct content *c)
{
	(void)c;
	if (ev->type == DELIVERY_EV_STATE && ev->state == DELIVERY_LIVE)
		q->own_profile->backoff = (struct backoff){ 0 };
}

/* A version from the future may be the removed device's, and would outrank later edits. */
static void on_new_key(struct quipu *q)
{
	struct buf storage = BUF_INIT;
	struct user_profile p;

	profile_get(q, q->account, &p, &storage);
	if (p.version > clock_wall_ms(q->clock) / 1000 + FUTURE_MAX_S) {
		p.version = 2; /* above that of an initial name */
		profile_put(q, q->account, &p);
	}
	q->own_profile->loaded = false;
	q->own_profile->fetched = 0;
	prim_wipe_buf(&storage);
}

/* The server may have lost the version that it was known to have. */
static void on_restored(struct quipu *q)
{
	struct profile_key k;

	profile_key_get(q, q->account, &k);
	k.version = k.version != 0;
	if (k.version)
		profile_key_put(q, q->account, &k);
	q->own_profile->loaded = false;
	prim_wipe(&k, sizeof k);
}

static void on_sessions(struct quipu *q, const struct sessions_event *ev)
{
	if (ev->type == SESSIONS_EV_STATE_KEY)
		on_new_key(q);
	else if (ev->type == SESSIONS_EV_RESTORED)
		on_restored(q);
}

static void on_outgoing(struct quipu *q, uint64_t to, struct content *c)
{
	(void)to;
	if (content_class(c->kind) != CLASS_MESSAGE && c->kind != CONTENT_GROUP &&
	    c->kind != CONTENT_INTRODUCTION)
		return;
	load_own(q);
	c->profile_version = q->own_profile->version;
	memcpy(c->profile_key, q->own_profile->key, sizeof c->profile_key);
}

static void share_version(struct quipu *q, uint64_t version)
{
	struct sessions_peer_info self;
	struct crdt delta;

	sessions_get_peer(q->sessions, q->account, &self);
	if (self.devices < 2)
		return;
	crdt_init(&delta);
	crdt_raise(&delta, CRDT_PROFILE, shared_key(q), version);
	account_state_update(q->sessions, &delta, NULL);
	crdt_release(&delta);
}

static void check_own(struct quipu *q)
{
	struct own_profile *p = q->own_profile;
	uint64_t shared = shared_version(q);

	load_own(q);
	if (p->published > shared)
		share_version(q, p->published);
	p->due = !sessions_unlisted(q->sessions) && !sessions_has_unpublished_list(q->sessions) &&
		 (p->version > p->published ||
		  (p->version &&
		   profile_pinned_identity(q, q->account).list_epoch > p->list_epoch) ||
		  (shared > p->version && shared > p->fetched));
}

static void on_poll(struct quipu *q)
{
	struct own_profile *p = q->own_profile;

	check_own(q);
	if (p->due && runtime_wants_connection(q) && !p->running && backoff_elapsed(&p->backoff, q))
		p->running = start_op(q, NULL) != NULL;
}

static uint64_t deadline_us(struct quipu *q)
{
	return backoff_deadline_us(&q->own_profile->backoff, q);
}

static bool is_busy(struct quipu *q)
{
	return q->own_profile->due && !q->own_profile->backoff.failures;
}

const struct runtime_module own_profile_module = {
	.open = on_open,
	.close = on_close,
	.started = on_started,
	.invalidate = on_invalidate,
	.on_new_device = on_new_device,
	.on_delivery = on_delivery,
	.on_sessions = on_sessions,
	.on_outgoing = on_outgoing,
	.poll = on_poll,
	.deadline_us = deadline_us,
	.busy = is_busy,
};
