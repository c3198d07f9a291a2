/* libquipu's profiles module: publishes this account's profile and fetches those of others.
 *
 * Each outgoing chat message and group announcement has the profile's key and version, and a
 * recipient fetches the profile if it has an older one. Profiles are ordered by the epoch of their
 * signer's device list, and then by version, because a stolen device may have published any version
 * before its removal. As with a group change, a list counts only if no later one is known. A
 * profile is deleted when the account's identity key changes.
 *
 * This account's profile is synchronized in both directions: the device fetches it, keeps the
 * newer version, and publishes that if the server lacks it. This happens when the device list
 * changes, and when CRDT_PROFILE shows that another device has made a change. */
#include "base/alloc.h"
#include "base/map.h"
#include "base/token_bucket.h"
#include "client/contacts/backoff.h"
#include "client/contacts/group_info.h"
#include "client/contacts/if_match.h"
#include "client/contacts/profiles.h"
#include "client/content/text.h"
#include "client/runtime/runtime.h"
#include "client/sessions/account_state.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define PEERS_MAX 16384		      /* cached announcements */
#define RECHECK_US (600 * 1000000ull) /* before the same announcement causes another fetch */
#define STRANGER_BURST 100	      /* fetches that message requests can cause at once */
#define STRANGER_US (10 * 1000000ull) /* refill interval of that limit */
#define PEER_BURST 5	  /* fetches that one account can cause at once; one more per RECHECK_US */
#define FUTURE_MAX_S 3600 /* by which a genuine version can be ahead of the clock */
#define FETCH_TRIES 4	  /* fetches that find no profile or an old one */

_Static_assert(QUIPU_NAME_MAX == PROFILE_NAME_LEN_MAX && QUIPU_PICTURE_MAX == CONTENT_PICTURE_MAX,
	       "the API and the format must have the same limits");

/* The last announcement of an account. */
struct peer {
	uint64_t version, recheck_us;
	uint64_t fetches_us;	/* token bucket */
	bool pending;		/* the profile must be fetched */
	bool direct;		/* it came in a one-to-one message */
	struct backoff backoff; /* after a fetch that did not find that version */
};

struct profiles {
	struct map peers;
	size_t n_pending;
	uint64_t strangers_us;	/* token bucket */
	bool scanned;		/* the pending fetches have been read from the database */
	bool running;		/* a background operation is in progress */
	struct backoff backoff; /* after a failed request */
	struct {
		bool loaded; /* the next four fields are up to date */
		uint8_t key[PROFILE_KEY_LEN];
		uint64_t version;    /* of the local profile, or 0 */
		uint64_t published;  /* the version that the server is known to have, or 0 */
		uint32_t list_epoch; /* of that version's signer */
		uint64_t fetched;    /* the value of CRDT_PROFILE that caused the last fetch */
		bool due;	     /* it must be synchronized */
	} own;
};

/* ---- This account ------------------------------------------------------------------------ */

static void derive_own_key(struct quipu *q, uint8_t key[PROFILE_KEY_LEN])
{
	uint8_t state_key[PRIM_KEY];

	sessions_state_key(q->sessions, state_key);
	profile_derive_key(key, state_key);
	prim_wipe(state_key, sizeof state_key);
}

static void load_own(struct quipu *q)
{
	struct profiles *p = q->profiles;
	struct profile_key k;

	if (p->own.loaded)
		return;
	p->own.loaded = true;
	p->own.version = profile_version(q, q->account);
	p->own.published = 0;
	derive_own_key(q, p->own.key);
	profile_key_get(q, q->account, &k);
	if (memcmp(k.key, p->own.key, sizeof k.key) == 0)
		p->own.published = k.version;
	p->own.list_epoch = k.signer.list_epoch;
	prim_wipe(&k, sizeof k);
}

/* Each profile key has its own entry in CRDT_PROFILE, whose value can only rise. */
static struct bytes shared_key(struct quipu *q)
{
	load_own(q);
	return bytes_of(q->profiles->own.key, 8);
}

static uint64_t next_version(struct quipu *q, uint64_t previous)
{
	uint64_t now = clock_wall_ms(q->clock) / 1000;

	return now > previous ? now : previous + 1;
}

/* Its version is 1, so that any profile on the server or in a backup replaces it. */
void profiles_set_initial_name(struct quipu *q, const char *name)
{
	struct buf text = BUF_INIT;

	if (name && !profile_version(q, q->account) &&
	    text_normalize_name(&text, bytes_text(name), QUIPU_NAME_MAX, NULL) == 0)
		profile_put(
			q, q->account,
			&(struct user_profile){ .version = 1, .name = { text.data, text.len } });
	q->profiles->own.loaded = false;
	prim_wipe_buf(&text);
}

/* ---- Operations -------------------------------------------------------------------------- */

struct profile_op {
	struct runtime_op op;
	uint64_t account;
	uint8_t key[PROFILE_KEY_LEN];
	uint64_t wanted; /* the version that was announced when the operation started */
	/* The remaining fields are for this account. */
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
	if (!op->user && op->q->profiles) {
		op->q->profiles->running = false;
		runtime_wake(op->q);
	}
}

static void fail_request(struct runtime_op *op, const struct runtime_response *r,
			 const char *action)
{
	if (!op->user)
		backoff_fail(&op->q->profiles->backoff, op->q);
	runtime_op_fail_response(op, r, action);
}

static void fail_without_list(struct runtime_op *op)
{
	fail_request(op, &(struct runtime_response){ .detail = "cannot fetch the device list" },
		     "cannot publish the profile");
}

/* A profile from the server, whose signatures are valid. */
struct remote_profile {
	struct user_profile profile;
	struct profile_signer signer;
	struct buf storage;
};

/* The caller wipes remote->storage. */
static bool decrypt_response(const struct runtime_response *r, uint64_t account,
			     const uint8_t key[PROFILE_KEY_LEN], struct remote_profile *remote)
{
	struct buf blob = BUF_INIT;
	bool valid = r->ok && json_get_buf(json_object_get(r->json, "profile"), &blob) &&
		     !profile_decrypt(key, account, buf_bytes(&blob), &remote->profile,
				      &remote->signer, &remote->storage);

	buf_release(&blob);
	return valid;
}

static struct group_identity pinned_identity(struct quipu *q, uint64_t account)
{
	struct group_identity identity;
	struct sessions_peer_info pinned;

	runtime_read_keys(q, account, &pinned);
	memcpy(identity.fingerprint, pinned.fingerprint, sizeof identity.fingerprint);
	identity.list_epoch = pinned.epoch;
	return identity;
}

static bool is_current(const struct devlist *l, const struct group_identity *known)
{
	return group_identity_owns(known, l) && l->epoch >= known->list_epoch;
}

/* The list must be current for every source that knows the account: its pinned list, the group
 * (`member` may be NULL), and the stored profile. Any member can name any identity in a group, so
 * only a pinned list overrules the stored profile's identity. A conflict causes its lookup. */
static bool may_sign(struct quipu *q, uint64_t account, const struct devlist *l,
		     const struct group_identity *member, const struct group_identity *stored)
{
	const struct group_identity pinned = pinned_identity(q, account);

	if ((pinned.list_epoch && !is_current(l, &pinned)) || (member && !is_current(l, member)))
		return false;
	if (group_identity_owns(stored, l))
		return is_current(l, stored);
	if (!pinned.list_epoch && member && stored->list_epoch)
		sessions_lookup(q->sessions, account);
	return pinned.list_epoch || (member && !stored->list_epoch);
}

/* Stores another account's profile if it is newer, and updates k->signer. Returns the version of
 * the server's profile, or 0 if it has no valid one. */
static uint64_t merge_other(struct quipu *q, uint64_t account, const struct group_identity *member,
			    struct profile_key *k, const struct runtime_response *r)
{
	struct remote_profile remote = { 0 };
	const struct devlist *l = &remote.signer.list;
	bool valid = decrypt_response(r, account, k->key, &remote) &&
		     may_sign(q, account, l, member, &k->signer);

	if (valid && (!group_identity_owns(&k->signer, l) || l->epoch > k->signer.list_epoch ||
		      remote.profile.version > profile_version(q, account))) {
		profile_put(q, account, &remote.profile);
		k->signer = group_identity_of(l);
	}
	prim_wipe_buf(&remote.storage);
	return valid ? remote.profile.version : 0;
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

/* Like merge_other(). An edit counts also under an earlier list, unless its device was removed. */
static uint64_t merge_own(struct profile_op *o, const struct devlist *own,
			  const struct runtime_response *r)
{
	const struct group_identity identity = group_identity_of(own);
	struct remote_profile remote = { 0 };
	const struct devlist *l = &remote.signer.list;
	struct quipu *q = o->op.q;
	bool valid = decrypt_response(r, o->account, o->key, &remote) &&
		     group_identity_owns(&identity, l) &&
		     (l->epoch >= own->epoch || devlist_device(own, remote.signer.device));

	if (valid && remote.profile.version > profile_version(q, o->account))
		profile_put(q, o->account, &remote.profile);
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
		group_table_check_profiles(q);
	k = (struct profile_key){ .version = published, .signer = o->signer };
	memcpy(k.key, o->key, sizeof k.key);
	if (published)
		profile_key_put(q, q->account, &k);
	prim_wipe(&k, sizeof k);
	q->profiles->own.loaded = false;
	q->profiles->own.fetched = o->wanted;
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
		if (p.version > profile_version(op->q, o->account))
			profile_put(op->q, o->account, &p);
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
	o->op.q->profiles->own.loaded = false;
	profile_get(o->op.q, o->account, &local, &storage);
	if (!o->set_name && !o->set_picture && local.version <= remote &&
	    o->signer.list_epoch >= signer.list.epoch) {
		finish_own(o, remote);
	} else if (o->list == LIST_CHECKED || sessions_is_primary(o->op.q->sessions)) {
		publish(o, &local, &signer, r);
	} else {
		o->list = LIST_AWAITED;
		sessions_lookup(o->op.q->sessions, o->account);
	}
	prim_wipe_buf(&storage);
}

static void set_pending(struct profiles *p, struct peer *peer, bool pending)
{
	p->n_pending = p->n_pending - peer->pending + pending;
	peer->pending = pending;
}

/* A missing version is fetched a few more times, because a message can overtake its profile. */
static void on_other_fetched(struct profile_op *o, const struct runtime_response *r)
{
	struct quipu *q = o->op.q;
	struct peer *peer = map_get(&q->profiles->peers, o->account);
	struct profile_key k;
	uint64_t version = 0;

	db_write(q->db);
	profile_key_get(q, o->account, &k);
	if (memcmp(k.key, o->key, sizeof k.key) == 0)
		version = merge_other(q, o->account, NULL, &k, r);
	if (peer && k.version <= o->wanted && version < o->wanted)
		backoff_fail(&peer->backoff, q);
	if (peer && (version >= k.version || peer->backoff.failures >= FETCH_TRIES))
		set_pending(q->profiles, peer, false);
	if ((k.pending || k.replaced) && k.version == o->wanted) {
		k.pending = false;
		k.replaced = k.replaced && version < k.version;
	}
	if (k.version)
		profile_key_put(q, o->account, &k);
	prim_wipe(&k, sizeof k);
	if (version)
		runtime_op_succeed(&o->op);
	else
		runtime_op_fail(&o->op, QUIPU_ERR_NOT_FOUND, "not-found",
				"cannot fetch the profile of %016" PRIx64
				": the server has none that this device can decrypt",
				o->account);
}

static void on_fetched(struct runtime_op *op, const struct runtime_response *r)
{
	struct profile_op *o = (struct profile_op *)op;

	if (!r->ok && r->status != 404) {
		fail_request(op, r, "cannot fetch the profile");
		return;
	}
	op->q->profiles->backoff = (struct backoff){ 0 };
	if (o->account == op->q->account)
		on_own_fetched(o, r);
	else
		on_other_fetched(o, r);
}

void profiles_request(struct runtime_op *op, uint64_t account,
		      void (*done)(struct runtime_op *op, const struct runtime_response *r))
{
	char path[40];

	snprintf(path, sizeof path, "/v1/profile/%016" PRIx64, account);
	runtime_op_request(op, &(struct runtime_request){ .method = "GET", .path = path }, done);
}

static void fetch(struct profile_op *o)
{
	profiles_request(&o->op, o->account, on_fetched);
}

static void poll_own(struct runtime_op *op)
{
	struct profile_op *o = (struct profile_op *)op;

	if (o->list != LIST_AWAITED)
		return;
	if (sessions_lookup_failed(op->q->sessions, o->account)) {
		fail_without_list(op);
	} else if (!sessions_lookup_pending(op->q->sessions, o->account)) {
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

static uint64_t shared_version(struct quipu *q)
{
	const struct bytes key = shared_key(q);
	const struct crdt_entry *entry = crdt_find(runtime_account_state(q), CRDT_PROFILE, key);

	return entry ? entry->number : 0;
}

/* Starts to fetch a profile. `user` is NULL for background work, which runs only in the process
 * that holds the device lock. */
static struct profile_op *start_op(struct quipu *q, uint64_t account, struct quipu_op *user)
{
	static const struct runtime_op_type plain = { .size = sizeof(struct profile_op),
						      .needs = RUNTIME_ACTIVE,
						      .release = release_op },
					    with_keys = { .size = sizeof(struct profile_op),
							  .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE,
							  .poll = poll_own,
							  .resume = resume_own,
							  .release = release_op };
	bool own = account == q->account;
	struct profile_op *o = runtime_op_start(q, own ? &with_keys : &plain, user);
	struct profile_key k;

	if (!o)
		return NULL;
	o->account = account;
	profile_key_get(q, account, &k);
	memcpy(o->key, k.key, sizeof o->key);
	o->wanted = own ? shared_version(q) : k.version;
	prim_wipe(&k, sizeof k);
	if (own && sessions_unlisted(q->sessions))
		runtime_op_fail(&o->op, QUIPU_ERR_DENIED, "not-linked",
				"cannot access the profile: this device is not linked");
	else if (!own && !o->wanted && user)
		runtime_op_fail(&o->op, QUIPU_ERR_NOT_FOUND, "not-found",
				"cannot fetch the profile of %016" PRIx64
				": its key arrives with the account's next message",
				account);
	else
		fetch(o);
	return o;
}

int quipu_refresh_profile(struct quipu *q, uint64_t account, struct quipu_op *user)
{
	return start_op(q, account, user) ? QUIPU_OK : user->error.code;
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
		o = start_op(q, q->account, user);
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

int quipu_get_profile(struct quipu *q, uint64_t account, struct quipu_profile **profile,
		      struct quipu_error *error)
{
	struct buf storage = BUF_INIT, name = BUF_INIT;
	int rv = runtime_enter(q, RUNTIME_ACCOUNT, error);
	struct quipu_profile *result;
	struct user_profile p;

	*profile = NULL;
	if (rv)
		return rv;
	profile_get(q, account, &p, &storage);
	if (!p.version)
		rv = runtime_fail(
			error, QUIPU_ERR_NOT_FOUND, "not-found",
			"no profile of %s is known: a profile arrives with its owner's messages",
			quipu_name(q, account));
	rv = runtime_leave(q, rv, error);
	if (!rv) {
		*profile = result = result_new(sizeof *result);
		result->name = text_normalize_name(&name, p.name, QUIPU_NAME_MAX, NULL) ?
				       "" :
				       result_copy(result, name.data, name.len);
		if (p.picture.len)
			result->picture = (struct quipu_picture){
				result_copy(result, p.picture.data, p.picture.len), p.picture.len
			};
	}
	prim_wipe_buf(&storage);
	prim_wipe_buf(&name);
	return rv;
}

/* ---- Announcements ----------------------------------------------------------------------- */

static void clear_peers(struct profiles *p)
{
	MAP_FOREACH(slot, &p->peers)
		free(slot->val);
	map_release(&p->peers);
	p->n_pending = 0;
	p->scanned = false;
}

static struct peer *find_peer(struct profiles *p, uint64_t account)
{
	struct peer *peer = map_get(&p->peers, account);

	if (!peer) {
		peer = xcalloc(1, sizeof *peer);
		map_put(&p->peers, account, peer);
	}
	return peer;
}

/* Beyond the limits the announcement is ignored, and the account's next message repeats it. */
static bool may_fetch(struct quipu *q, struct peer *peer, const struct client_record *r)
{
	uint64_t now = clock_us(q->clock);

	return !token_bucket_take(&peer->fetches_us, now, PEER_BURST, RECHECK_US) &&
	       (sessions_may_respond(q->sessions, r) ||
		!token_bucket_take(&q->profiles->strangers_us, now, STRANGER_BURST, STRANGER_US));
}

/* A delayed message can announce an old key, which decrypts nothing. The next one corrects that. */
static void on_announcement(struct quipu *q, const struct client_record *r, const struct content *c)
{
	uint64_t account = r->from;
	struct profiles *p = q->profiles;
	struct profile_key k;
	struct peer *peer;
	uint64_t stored;

	if (p->peers.len - p->n_pending >= PEERS_MAX)
		clear_peers(p);
	peer = find_peer(p, account);
	if (peer->version == c->profile_version && (r->group || peer->direct) &&
	    clock_us(q->clock) < peer->recheck_us)
		return;
	profile_key_get(q, account, &k);
	k.replaced |= k.version && memcmp(k.key, c->profile_key, sizeof k.key) != 0;
	stored = k.replaced ? 0 : profile_version(q, account);
	if (c->profile_version > stored && !may_fetch(q, peer, r)) {
		prim_wipe(&k, sizeof k);
		return;
	}
	peer->version = c->profile_version;
	peer->recheck_us = clock_us(q->clock) + RECHECK_US;
	peer->direct = !r->group;
	k.direct |= peer->direct;
	if (c->profile_version > stored || !k.version) {
		memcpy(k.key, c->profile_key, sizeof k.key);
		k.version = c->profile_version;
		k.pending = c->profile_version > stored;
		peer->backoff = (struct backoff){ 0 };
		set_pending(p, peer, k.pending);
	}
	profile_key_put(q, account, &k);
	prim_wipe(&k, sizeof k);
}

/* An announcement that awaits its fetch keeps its key, which may be the newer one. */
bool profiles_merge_member(struct quipu *q, uint64_t account, const struct group_identity *member,
			   const uint8_t key[PROFILE_KEY_LEN], const struct runtime_response *r)
{
	struct profile_key known, k = { 0 };
	bool valid;

	db_write(q->db);
	profile_key_get(q, account, &known);
	memcpy(k.key, key, sizeof k.key);
	k.signer = known.signer;
	k.version = merge_other(q, account, member, &k, r);
	k.direct = known.direct && group_identity_equal(&k.signer, &known.signer);
	known.signer = k.signer;
	valid = k.version != 0;
	if (valid)
		profile_key_put(q, account, known.pending ? &known : &k);
	prim_wipe(&known, sizeof known);
	prim_wipe(&k, sizeof k);
	return valid;
}

void profiles_import(struct quipu *q, uint64_t account, const struct user_profile *p,
		     const struct profile_key *key)
{
	bool own = account == q->account;
	struct profile_key k;

	profile_key_get(q, account, &k);
	/* A known key may belong to a user who has registered the account since. */
	if (!own && !k.version)
		k = *key;
	if (own && p->version > profile_version(q, account)) {
		profile_put(q, account, p);
	} else if (!own && memcmp(key->key, k.key, sizeof k.key) == 0) {
		if (p->version > profile_version(q, account) &&
		    key->signer.list_epoch >= k.signer.list_epoch) {
			profile_put(q, account, p);
			k.signer = key->signer;
		}
		k.direct |= key->direct;
		profile_key_put(q, account, &k);
	}
	prim_wipe(&k, sizeof k);
	q->profiles->own.loaded = false;
}

/* ---- Module ------------------------------------------------------------------------------ */

static void on_open(struct quipu *q)
{
	q->profiles = xcalloc(1, sizeof *q->profiles);
}

static void on_close(struct quipu *q)
{
	clear_peers(q->profiles);
	prim_wipe(q->profiles, sizeof *q->profiles);
	free(q->profiles);
	q->profiles = NULL;
}

static void on_started(struct quipu *q)
{
	clear_peers(q->profiles);
	q->profiles->own.loaded = false;
	q->profiles->own.fetched = 0;
}

static void on_invalidate(struct quipu *q)
{
	q->profiles->own.loaded = false;
}

static void on_delivery(struct quipu *q, const struct delivery_event *ev, const struct content *c)
{
	if (ev->type == DELIVERY_EV_RECORD && c && c->profile_version &&
	    ev->record->from != q->account)
		on_announcement(q, ev->record, c);
	if (ev->type == DELIVERY_EV_STATE && ev->state == DELIVERY_LIVE)
		q->profiles->backoff = (struct backoff){ 0 };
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
	q->profiles->own.loaded = false;
	q->profiles->own.fetched = 0;
	prim_wipe_buf(&storage);
}

/* A profile from a group or an import precedes the pinning of its account's identity key. */
static bool has_foreign_profile(struct quipu *q, uint64_t account)
{
	const struct group_identity pinned = pinned_identity(q, account);
	struct profile_key k;
	bool foreign;

	profile_key_get(q, account, &k);
	foreign = k.signer.list_epoch && !group_identity_equal(&k.signer, &pinned);
	prim_wipe(&k, sizeof k);
	return foreign;
}

static bool precedes_registration(struct quipu *q, const struct groupchange *c)
{
	struct profile_key k;
	bool older;

	if (c->action != GROUPCHANGE_REREGISTERED || pinned_identity(q, c->actor).list_epoch)
		return false;
	profile_key_get(q, c->actor, &k);
	older = k.version && k.signer.list_epoch < c->number;
	prim_wipe(&k, sizeof k);
	return older;
}

/* Returns the account whose profile the event makes obsolete, or 0. After an identity change, the
 * account may belong to another person. */
static uint64_t obsolete_account(struct quipu *q, const struct sessions_event *ev)
{
	switch (ev->type) {
	case SESSIONS_EV_IDENTITY:
	case SESSIONS_EV_FORGOTTEN:
		return ev->account;
	case SESSIONS_EV_NEW_CONTACT:
		return has_foreign_profile(q, ev->account) ? ev->account : 0;
	case SESSIONS_EV_GROUP_CHANGE:
		return precedes_registration(q, ev->change) ? ev->change->actor : 0;
	default:
		return 0;
	}
}

static void on_sessions(struct quipu *q, const struct sessions_event *ev)
{
	uint64_t account = obsolete_account(q, ev);
	struct profile_key k;
	struct peer *peer;

	if (ev->type == SESSIONS_EV_STATE_KEY)
		on_new_key(q);
	if (!account || account == q->account)
		return;
	profile_key_get(q, account, &k);
	profile_forget(q, account);
	/* An unsigned statement may hide a name, but must not make way for another identity's. */
	if (ev->type == SESSIONS_EV_GROUP_CHANGE)
		profile_key_put(q, account, &(struct profile_key){ .signer = k.signer });
	prim_wipe(&k, sizeof k);
	runtime_emit_change(q, QUIPU_EVENT_PROFILE, account);
	peer = map_del(&q->profiles->peers, account);
	if (peer)
		set_pending(q->profiles, peer, false);
	free(peer);
}

static void on_outgoing(struct quipu *q, uint64_t to, struct content *c)
{
	(void)to;
	if (content_class(c->kind) != CLASS_MESSAGE && c->kind != CONTENT_GROUP)
		return;
	load_own(q);
	c->profile_version = q->profiles->own.version;
	memcpy(c->profile_key, q->profiles->own.key, sizeof c->profile_key);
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
	struct profiles *p = q->profiles;
	uint64_t shared = shared_version(q);

	load_own(q);
	if (p->own.published > shared)
		share_version(q, p->own.published);
	p->own.due = !sessions_unlisted(q->sessions) &&
		     !sessions_has_unpublished_list(q->sessions) &&
		     (p->own.version > p->own.published ||
		      (p->own.version &&
		       pinned_identity(q, q->account).list_epoch > p->own.list_epoch) ||
		      (shared > p->own.version && shared > p->own.fetched));
}

static void scan_key(void *arg, uint64_t account, struct bytes value)
{
	struct profile_key k;

	profile_key_decode(&k, value);
	if (k.pending)
		set_pending(arg, find_peer(arg, account), true);
	prim_wipe(&k, sizeof k);
}

/* Returns an account whose profile can be fetched now, or 0. */
static uint64_t next_to_fetch(struct quipu *q, bool first_try_only)
{
	if (!q->profiles->n_pending)
		return 0;
	MAP_FOREACH(slot, &q->profiles->peers) {
		const struct peer *peer = slot->val;

		if (peer->pending &&
		    (first_try_only ? !peer->backoff.failures : backoff_elapsed(&peer->backoff, q)))
			return slot->key;
	}
	return 0;
}

static void on_poll(struct quipu *q)
{
	struct profiles *p = q->profiles;
	uint64_t account;

	check_own(q);
	if (!runtime_wants_connection(q))
		return;
	if (!p->scanned)
		db_value_each(q->db, DB_VALUE_PROFILE_KEY, scan_key, p);
	p->scanned = true;
	if (p->running || !backoff_elapsed(&p->backoff, q))
		return;
	account = p->own.due ? q->account : next_to_fetch(q, false);
	if (account)
		p->running = start_op(q, account, NULL) != NULL;
}

static uint64_t deadline_us(struct quipu *q)
{
	uint64_t deadline = backoff_deadline_us(&q->profiles->backoff, q);

	if (!q->profiles->n_pending)
		return deadline;
	MAP_FOREACH(slot, &q->profiles->peers) {
		const struct peer *peer = slot->val;
		uint64_t at = peer->pending ? backoff_deadline_us(&peer->backoff, q) : UINT64_MAX;

		deadline = at < deadline ? at : deadline;
	}
	return deadline;
}

static bool is_busy(struct quipu *q)
{
	const struct profiles *p = q->profiles;

	return !p->backoff.failures && (p->own.due || next_to_fetch(q, true));
}

const struct runtime_module profiles_module = {
	.open = on_open,
	.close = on_close,
	.started = on_started,
	.invalidate = on_invalidate,
	.on_delivery = on_delivery,
	.on_sessions = on_sessions,
	.on_outgoing = on_outgoing,
	.poll = on_poll,
	.deadline_us = deadline_us,
	.busy = is_busy,
};
