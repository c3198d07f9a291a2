/* libquipu's module for the profiles of other accounts. own_profile.c has this account's.
 *
 * Each chat message and group announcement has the key and version of its sender's profile, and a
 * recipient fetches the profile if it has an older one. Profiles are ordered by the epoch of their
 * signer's device list, and then by version, because a stolen device may have published any version
 * before its removal. As with a group change, a list counts only if no later one is known. A
 * profile is deleted when the account's pinned identity key changes. The account's next message
 * brings the new one, and so does the table of a shared group (client/groups/member_profiles.c). */
#include "base/alloc.h"
#include "base/map.h"
#include "base/token_bucket.h"
#include "client/contacts/backoff.h"
#include "client/contacts/group_info.h"
#include "client/contacts/own_profile.h"
#include "client/contacts/profile_fetch.h"
#include "client/contacts/profiles.h"
#include "client/content/text.h"

#include <inttypes.h>
#include <stdlib.h>

#define PEERS_MAX 16384		      /* cached announcements */
#define RECHECK_US (600 * 1000000ull) /* before the same announcement causes another fetch */
#define STRANGER_BURST 100	      /* fetches that message requests can cause at once */
#define STRANGER_US (10 * 1000000ull) /* refill interval of that limit */
#define PEER_BURST 5  /* fetches that one account can cause at once; one more per RECHECK_US */
#define FETCH_TRIES 4 /* fetches that find no profile or an old one */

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
};

/* ---- Fetching ---------------------------------------------------------------------------- */

struct profile_op {
	struct runtime_op op;
	uint64_t account;
	uint8_t key[PROFILE_KEY_LEN];
	uint64_t wanted; /* the version that was announced when the operation started */
};

static void release_op(struct runtime_op *op)
{
	if (!op->user && op->q->profiles) {
		op->q->profiles->running = false;
		runtime_wake(op->q);
	}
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
	const struct group_identity pinned = profile_pinned_identity(q, account);

	if (member && !is_current(l, member))
		return false;
	/* The account may have registered again while it shared no group with this one. */
	if (member && pinned.list_epoch && l->epoch > pinned.list_epoch && !is_current(l, &pinned))
		sessions_lookup(q->sessions, account);
	if (pinned.list_epoch && !is_current(l, &pinned))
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
	bool valid = profile_read_response(r, account, k->key, &remote) &&
		     may_sign(q, account, l, member, &k->signer);

	if (valid && (!group_identity_owns(&k->signer, l) || l->epoch > k->signer.list_epoch ||
		      remote.profile.version > profile_version(q, account))) {
		profile_put(q, account, &remote.profile);
		k->signer = group_identity_of(l);
	}
	prim_wipe_buf(&remote.storage);
	return valid ? remote.profile.version : 0;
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
	if (r->ok || r->status == 404) {
		op->q->profiles->backoff = (struct backoff){ 0 };
		on_other_fetched((struct profile_op *)op, r);
		return;
	}
	if (!op->user)
		backoff_fail(&op->q->profiles->backoff, op->q);
	runtime_op_fail_response(op, r, "cannot fetch the profile");
}

/* `user` is NULL for background work, which runs only in the process that holds the device lock. */
static struct profile_op *start_op(struct quipu *q, uint64_t account, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct profile_op),
						     .needs = RUNTIME_ACTIVE,
						     .release = release_op };
	struct profile_op *o = runtime_op_start(q, &type, user);
	struct profile_key k;

	if (!o)
		return NULL;
	o->account = account;
	profile_key_get(q, account, &k);
	memcpy(o->key, k.key, sizeof o->key);
	o->wanted = k.version;
	prim_wipe(&k, sizeof k);
	if (!o->wanted && user)
		runtime_op_fail(&o->op, QUIPU_ERR_NOT_FOUND, "not-found",
				"cannot fetch the profile of %016" PRIx64
				": its key arrives with the account's next message",
				account);
	else
		profile_request(&o->op, account, on_fetched);
	return o;
}

int quipu_refresh_profile(struct quipu *q, uint64_t account, struct quipu_op *user)
{
	if (account == q->account)
		return own_profile_refresh(q, user);
	return start_op(q, account, user) ? QUIPU_OK : user->error.code;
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
	bool direct = !r->group && c->kind != CONTENT_INTRODUCTION;
	uint64_t account = r->from;
	struct profiles *p = q->profiles;
	struct profile_key k;
	struct peer *peer;
	uint64_t stored;

	if (p->peers.len - p->n_pending >= PEERS_MAX)
		clear_peers(p);
	peer = find_peer(p, account);
	if (peer->version == c->profile_version && (!direct || peer->direct) &&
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
	peer->direct = direct;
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
	const struct group_identity pinned = profile_pinned_identity(q, account);
	struct profile_key k;

	if (account == q->account) {
		own_profile_import(q, p);
		return;
	}
	/* The source may have missed a change of identity that this device has seen. */
	if (pinned.list_epoch && !group_identity_equal(&key->signer, &pinned))
		return;
	profile_key_get(q, account, &k);
	/* A known key may belong to a user who has registered the account since. */
	if (!k.version)
		k = *key;
	if (memcmp(key->key, k.key, sizeof k.key) == 0) {
		if (p->version > profile_version(q, account) &&
		    key->signer.list_epoch >= k.signer.list_epoch) {
			profile_put(q, account, p);
			k.signer = key->signer;
		}
		k.direct |= key->direct;
		profile_key_put(q, account, &k);
	}
	prim_wipe(&k, sizeof k);
}

/* ---- Module ------------------------------------------------------------------------------ */

static void on_open(struct quipu *q)
{
	q->profiles = xcalloc(1, sizeof *q->profiles);
}

static void on_close(struct quipu *q)
{
	clear_peers(q->profiles);
	free(q->profiles);
	q->profiles = NULL;
}

static void on_started(struct quipu *q)
{
	clear_peers(q->profiles);
}

static void on_delivery(struct quipu *q, const struct delivery_event *ev, const struct content *c)
{
	if (ev->type == DELIVERY_EV_RECORD && c && c->profile_version &&
	    ev->record->from != q->account)
		on_announcement(q, ev->record, c);
	if (ev->type == DELIVERY_EV_STATE && ev->state == DELIVERY_LIVE)
		q->profiles->backoff = (struct backoff){ 0 };
}

/* A profile from a group or an import precedes the pinning of its account's identity key. */
static bool has_foreign_profile(struct quipu *q, uint64_t account)
{
	const struct group_identity pinned = profile_pinned_identity(q, account);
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

	if (c->action != GROUPCHANGE_REREGISTERED ||
	    profile_pinned_identity(q, c->actor).list_epoch)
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
		return ev->pin_unchanged ? 0 : ev->account;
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

	if (!account || account == q->account)
		return;
	profile_key_get(q, account, &k);
	profile_forget(q, account);
	/* An unsigned statement may hide a name, but must not make way for another identity's. */
	if (ev->type == SESSIONS_EV_GROUP_CHANGE)
		profile_key_put(q, account, &(struct profile_key){ .signer = k.signer });
	if (k.version)
		group_table_check_profiles(q, account);
	prim_wipe(&k, sizeof k);
	runtime_emit_change(q, QUIPU_EVENT_PROFILE, account);
	peer = map_del(&q->profiles->peers, account);
	if (peer)
		set_pending(q->profiles, peer, false);
	free(peer);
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

	if (!runtime_wants_connection(q))
		return;
	if (!p->scanned)
		db_value_each(q->db, DB_VALUE_PROFILE_KEY, scan_key, p);
	p->scanned = true;
	if (p->running || !backoff_elapsed(&p->backoff, q))
		return;
	account = next_to_fetch(q, false);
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
	return !q->profiles->backoff.failures && next_to_fetch(q, true);
}

const struct runtime_module profiles_module = {
	.open = on_open,
	.close = on_close,
	.started = on_started,
	.on_delivery = on_delivery,
	.on_sessions = on_sessions,
	.poll = on_poll,
	.deadline_us = deadline_us,
	.busy = is_busy,
};
