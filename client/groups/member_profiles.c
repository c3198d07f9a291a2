/* Shares profiles between the members of a group, without any message between them.
 *
 * The server stores a table of the members' profile keys, encrypted under the group's table
 * key. A check of a group reads the table's new entries, uploads those that it lacks, and fetches
 * the profiles that this device lacks. It is repeated with a backoff while any is missing. Profiles
 * are signed, so a wrong entry can only hide one.
 *
 * A key enters the table from its owner, after the user has accepted the group, or from the contact
 * that adds the owner. It never enters under a table key that a removed device of its owner may
 * know: the owner replaces that key first, with a rekey. A new table key empties the table, and
 * members refill it from their copies. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/token_bucket.h"
#include "client/contacts/profile_fetch.h"
#include "client/contacts/profiles.h"
#include "client/e2ee/group/profile_key.h"
#include "client/groups/member_profiles.h"
#include "client/timeline/model/consent.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define BACKOFF_MS 1000 /* after the first check; it doubles */
#define BACKOFF_DOUBLINGS_MAX 12
#define SHOWN_MS 60000		/* between the checks that the application causes */
#define REFILL_PER_MEMBER_MS 50 /* limit of the random wait for a new key's author */
#define LOST_KEY_QUERIES 3	/* rounds after which a table key is given up */
#define CONSENT_CHECK_US (10 * 1000000ull)
/* These leave a fifth of the server's limit for the profiles that messages announce. */
#define FETCH_BURST 200
#define FETCH_US 250000
#define FETCH_PAUSE_MS 10000

static_assert((int)GROUP_PROFILE_KEY_LEN == PROFILE_KEY_LEN, "an entry holds a profile key");

struct member_profiles {
	bool running;
	uint64_t next_ms;    /* the earliest profiles_ms in the future, or 0 */
	uint64_t consent_us; /* when the waiting groups are examined again */
	uint64_t fetches_us; /* token bucket */
};

/* ---- The device's copy of a table -------------------------------------------------------- */

struct entry {
	uint64_t account;
	uint8_t key[PROFILE_KEY_LEN];
	bool uploaded; /* the server has an entry under the current table key */
};

/* DB_VALUE_GROUP_PROFILES holds `after` u64, and then account u64, key and uploaded u8 of each. */
struct table {
	uint64_t after; /* the server's position up to which the entries were read */
	size_t n;
	struct entry entries[GROUPSTATE_MEMBERS_MAX];
};

static bool is_approved(const struct groupstate *s, uint64_t account)
{
	return s && groupstate_identity(s, account).list_epoch;
}

/* Omits the accounts that are no longer approved members. */
static struct table *load_table(struct quipu *q, const struct groupstate *s)
{
	struct table *t = xmalloc(sizeof *t);
	struct buf b = BUF_INIT;
	struct cursor c;

	db_value_get(q->db, DB_VALUE_GROUP_PROFILES, s->group, &b);
	c = cursor_of(b.data, b.len);
	t->after = cursor_u64(&c);
	for (t->n = 0; !c.bad && cursor_left(&c) && t->n < GROUPSTATE_MEMBERS_MAX;) {
		struct entry *e = &t->entries[t->n];

		e->account = cursor_u64(&c);
		cursor_copy(&c, e->key, sizeof e->key);
		e->uploaded = cursor_u8(&c);
		t->n += is_approved(s, e->account);
	}
	prim_wipe_buf(&b);
	return t;
}

static void store_table(struct quipu *q, uint64_t group, const struct table *t)
{
	struct buf b = BUF_INIT;

	buf_reserve(&b, 8 + t->n * sizeof *t->entries);
	buf_u64(&b, t->after);
	for (const struct entry *e = t->entries; e < t->entries + t->n; e++) {
		buf_u64(&b, e->account);
		buf_put(&b, e->key, sizeof e->key);
		buf_u8(&b, e->uploaded);
	}
	db_value_put(q->db, DB_VALUE_GROUP_PROFILES, group, b.data, b.len);
	prim_wipe_buf(&b);
}

static void free_table(struct table *t)
{
	if (t)
		prim_wipe(t->entries,
			  (size_t)min_u64(t->n + 1, GROUPSTATE_MEMBERS_MAX) * sizeof *t->entries);
	free(t);
}

/* Returns a member's entry. A new one has a key of zeros. */
static struct entry *find_or_add(struct table *t, uint64_t account)
{
	for (size_t i = 0; i < t->n; i++)
		if (t->entries[i].account == account)
			return &t->entries[i];
	AN(t->n < GROUPSTATE_MEMBERS_MAX);
	t->entries[t->n] = (struct entry){ .account = account };
	return &t->entries[t->n++];
}

/* Adds the stored key of an account, unless the table has that one. */
static void offer_key(struct table *t, uint64_t account, const struct profile_key *k)
{
	struct entry *e = find_or_add(t, account);

	e->uploaded &= prim_equal(e->key, k->key, sizeof e->key);
	memcpy(e->key, k->key, sizeof e->key);
}

/* ---- Rekeying ---------------------------------------------------------------------------- */

/* All devices of the account derive the same key, so it need not be stored before its change. */
static void derive_table_key(struct quipu *q, const uint8_t salt[SHA256_LEN], uint8_t key[PRIM_KEY])
{
	static const char label[] = "quipu/1 group-table-key";
	uint8_t state_key[PRIM_KEY];

	sessions_state_key(q->sessions, state_key);
	AZ(prim_hkdf(key, PRIM_KEY, salt, SHA256_LEN, state_key, sizeof state_key, label,
		     sizeof label - 1));
	prim_wipe(state_key, sizeof state_key);
}

/* The announcement of the key has this account's profile key, and so needs the same consent. */
static void request_rekey(struct quipu *q, const struct group_info *info)
{
	const struct groupstate *s = sessions_group_state(q->sessions, info->id);
	uint8_t key[PRIM_KEY], hash[SHA256_LEN];

	if (!group_was_chosen(q, info))
		return;
	derive_table_key(q, s->hash, key);
	sha256(key, sizeof key, hash);
	prim_wipe(key, sizeof key);
	sessions_group_rekey(q->sessions, s->group, hash);
	runtime_wake(q);
}

/* Returns true if the current table key is this account's. A linked device can see the change
 * before it has the state key. */
static bool adopt_own_key(struct quipu *q, struct group_info *info, const struct groupstate *s)
{
	uint8_t key[PRIM_KEY];
	bool adopted;

	derive_table_key(q, info->rekey_salt, key);
	adopted = group_info_set_table_key(info, s, bytes_of(key, sizeof key));
	prim_wipe(key, sizeof key);
	return adopted;
}

static void on_own_rekey(struct quipu *q, struct group_info *info, const struct groupstate *s,
			 const struct groupchange *c)
{
	memcpy(info->rekey_salt, c->previous, sizeof info->rekey_salt);
	if (adopt_own_key(q, info, s) && c->device == q->device)
		info->flags |= GROUP_ANNOUNCE_KEY;
	info->flags &= (uint8_t)~GROUP_HAS_NEWCOMER;
}

static bool removed_device_may_know_key(struct quipu *q, const struct group_info *info)
{
	return info->table_list_epoch < sessions_state_key_epoch(q->sessions);
}

/* Its author may be gone, or hostile. The table is for newcomers, and requiring one keeps two
 * members that cannot reach each other from replacing each other's keys for ever. */
static bool key_is_lost(const struct group_info *info)
{
	return info->queries >= LOST_KEY_QUERIES && info->flags & GROUP_HAS_NEWCOMER;
}

/* ---- Group changes ----------------------------------------------------------------------- */

static bool admits(const struct groupchange *c, uint64_t account)
{
	bool admitted = c->actor == account &&
			(c->action == GROUPCHANGE_CREATE || c->action == GROUPCHANGE_JOIN);

	for (uint32_t i = 0; groupchange_admits(c) && i < c->n; i++)
		admitted |= c->targets[i] == account;
	return admitted;
}

/* An account that has written to this one has accepted it, and with it the group. After a
 * departure, the account may be a former member, whose removed devices know the table key. */
static void introduce_targets(struct quipu *q, const struct groupstate *s, struct table *t,
			      const struct groupchange *c)
{
	struct profile_key k;

	for (uint32_t i = 0; i < c->n; i++) {
		profile_key_get(q, c->targets[i], &k);
		if (k.direct && is_approved(s, c->targets[i]))
			offer_key(t, c->targets[i], &k);
	}
	prim_wipe(&k, sizeof k);
}

/* Loading the table drops the entries of former members. For a restart, `c` may be NULL. */
static void update_table(struct quipu *q, const struct groupstate *s, const struct groupchange *c,
			 bool restart)
{
	bool introduces = c && groupchange_admits(c) && sessions_change_is_own(q->sessions, c) &&
			  c->device == q->device && !s->departed;
	struct table *t;
	bool stored;

	if (!restart && !introduces && !groupchange_is_departure(c))
		return;
	t = load_table(q, s);
	stored = t->n || t->after;
	for (size_t i = 0; restart && i < t->n; i++)
		t->entries[i].uploaded = false;
	t->after = restart ? 0 : t->after;
	if (introduces)
		introduce_targets(q, s, t, c);
	if (stored || t->n)
		store_table(q, s->group, t);
	free_table(t);
}

void member_profiles_on_change(struct quipu *q, struct group_info *info,
			       const struct groupchange *c)
{
	const struct groupstate *s = sessions_group_state(q->sessions, c->group);
	bool rekeyed = groupchange_sets_table_key(c), admitted = admits(c, q->account);
	bool admission = groupchange_admits(c) || c->action == GROUPCHANGE_JOIN;

	if (admitted) {
		info->inviter = sessions_signer_was_removed(q->sessions, c) ? 0 : c->actor;
		info->inviter_identity = group_identity_of(&c->list);
		info->inviter_device = c->device;
	}
	if (admission)
		info->flags |= GROUP_HAS_NEWCOMER;
	if (rekeyed || !info->table_list_epoch)
		info->table_list_epoch = groupstate_identity(s, q->account).list_epoch;
	if (c->action == GROUPCHANGE_REKEY && sessions_change_is_own(q->sessions, c))
		on_own_rekey(q, info, s, c);
	update_table(q, s, c, rekeyed || admitted);
	if (!rekeyed && !admission)
		return;
	info->profile_checks = 0;
	info->profiles_ms = runtime_steady_ms(q);
	if (rekeyed && !admission && c->actor != q->account)
		info->profiles_ms += rand_below(q->rand, (uint64_t)s->n * REFILL_PER_MEMBER_MS + 1);
}

void member_profiles_on_shown(struct quipu *q, uint64_t group)
{
	struct group_info *info = group_info_find(q, group);

	if (info && info->profile_checks)
		info->profiles_ms = min_u64(info->profiles_ms,
					    info->profiles_checked_ms + SHOWN_MS);
}

/* ---- A check ----------------------------------------------------------------------------- */

struct check {
	struct runtime_op op;
	uint64_t group;
	uint32_t epoch;
	uint64_t retry_ms; /* the profiles_ms that stands unless the check finds everything */
	uint8_t table_key[PRIM_KEY];
	struct table *table;
	size_t first, visited; /* the entries whose profiles were considered */
	bool fetched, missing; /* at least one profile */
};

/* Returns NULL after ending the check, if the group has changed since its start. */
static struct group_info *resume_check(struct check *c)
{
	const struct groupstate *s = sessions_group_state(c->op.q->sessions, c->group);

	if (s && s->epoch == c->epoch)
		return group_info_find_or_add(c->op.q, c->group);
	runtime_op_succeed(&c->op);
	return NULL;
}

static void finish_check(struct check *c, struct group_info *info, uint64_t next_ms)
{
	if (info->profiles_ms == c->retry_ms) {
		info->profiles_ms = next_ms;
		group_info_save(c->op.q, info);
	}
	runtime_op_succeed(&c->op);
}

static struct entry *current_entry(const struct check *c)
{
	return &c->table->entries[(c->first + c->visited) % c->table->n];
}

static bool has_profile(struct quipu *q, const struct entry *e)
{
	struct profile_key k;
	bool known;

	profile_key_get(q, e->account, &k);
	known = k.signer.list_epoch && !k.replaced && prim_equal(k.key, e->key, sizeof k.key);
	prim_wipe(&k, sizeof k);
	return known || e->account == q->account;
}

static void on_profile(struct runtime_op *op, const struct runtime_response *r);

static void fetch_next_profile(struct check *c, struct group_info *info)
{
	struct quipu *q = c->op.q;
	const struct groupstate *s = sessions_group_state(q->sessions, c->group);

	while (c->visited < c->table->n && has_profile(q, current_entry(c)))
		c->visited++;
	for (uint32_t i = 0, n = 0; c->visited == c->table->n && i < s->n; i++)
		c->missing |= s->identities[i].list_epoch && ++n > c->table->n;
	if (c->visited >= c->table->n)
		finish_check(c, info, c->missing ? c->retry_ms : 0);
	else if (token_bucket_take(&q->member_profiles->fetches_us, clock_us(q->clock), FETCH_BURST,
				   FETCH_US))
		finish_check(c, info,
			     c->fetched ? runtime_steady_ms(q) + FETCH_PAUSE_MS : c->retry_ms);
	else
		profile_request(&c->op, current_entry(c)->account, on_profile);
}

static void on_profile(struct runtime_op *op, const struct runtime_response *r)
{
	struct check *c = (struct check *)op;
	struct group_info *info = resume_check(c);
	const struct entry *e = current_entry(c);
	struct group_identity member;

	if (!info)
		return;
	if (!r->ok && r->status != 404) {
		runtime_op_fail_response(op, r, "cannot fetch a member's profile");
		return;
	}
	member = groupstate_identity(sessions_group_state(op->q->sessions, c->group), e->account);
	if (profiles_merge_member(op->q, e->account, &member, e->key, r))
		c->fetched = true;
	else
		c->missing = true;
	c->visited++;
	fetch_next_profile(c, info);
}

/* The random start keeps profiles that always fail from using up the limit before the others. */
static void fetch_profiles(struct check *c, struct group_info *info)
{
	store_table(c->op.q, c->group, c->table);
	c->first = (size_t)rand_below(c->op.q->rand, c->table->n + 1);
	fetch_next_profile(c, info);
}

static void request_table(struct check *c, const char *method, json_t *body,
			  void (*done)(struct runtime_op *op, const struct runtime_response *r))
{
	char path[80];
	int n = snprintf(path, sizeof path, "/v1/groups/%016" PRIx64 "/profile-keys", c->group);

	if (!body)
		snprintf(path + n, sizeof path - (size_t)n, "?after=%" PRIu64, c->table->after);
	runtime_op_request(
		&c->op, &(struct runtime_request){ .method = method, .path = path, .json = body },
		done);
}

static void on_uploaded(struct runtime_op *op, const struct runtime_response *r)
{
	struct check *c = (struct check *)op;
	struct group_info *info = resume_check(c);

	if (!info)
		return;
	for (size_t i = 0; r->ok && i < c->table->n; i++)
		c->table->entries[i].uploaded = true;
	c->missing |= !r->ok;
	fetch_profiles(c, info);
}

static void upload_entries(struct check *c, struct group_info *info)
{
	struct buf b = BUF_INIT;

	for (const struct entry *e = c->table->entries; e < c->table->entries + c->table->n; e++) {
		if (e->uploaded)
			continue;
		sign_u64(&b, e->account);
		group_profile_key_encrypt(buf_extend(&b, GROUP_PROFILE_ENTRY_LEN), c->table_key,
					  c->group, e->account, e->key, c->op.q->rand);
	}
	if (b.len)
		request_table(c, "PUT",
			      json_pack("{s:I,s:o}", "gepoch", (json_int_t)c->epoch, "entries",
					json_bytes(b.data, b.len)),
			      on_uploaded);
	else
		fetch_profiles(c, info);
	buf_release(&b);
}

/* An entry that does not decrypt counts as missing, until its owner replaces it. */
static void merge_entries(struct check *c, struct bytes entries)
{
	const struct groupstate *s = sessions_group_state(c->op.q->sessions, c->group);
	const size_t size = 8 + GROUP_PROFILE_ENTRY_LEN;
	uint8_t key[PROFILE_KEY_LEN];

	for (size_t at = 0; at + size <= entries.len; at += size) {
		uint64_t account = get_be64(entries.data + at);
		struct entry *e;

		if (!is_approved(s, account) ||
		    !group_profile_key_decrypt(key, c->table_key, c->group, account,
					       entries.data + at + 8))
			continue;
		e = find_or_add(c->table, account);
		memcpy(e->key, key, sizeof key);
		e->uploaded = true;
	}
	prim_wipe(key, sizeof key);
}

static bool has_key(const struct table *t, uint64_t account, const struct profile_key *k)
{
	for (const struct entry *e = t->entries; e < t->entries + t->n; e++)
		if (e->account == account)
			return prim_equal(e->key, k->key, sizeof e->key);
	return false;
}

/* A linked device cannot tell whether a device was removed before it was linked, so it replaces the
 * table key only if it has to. */
static void offer_own_key(struct check *c, struct group_info *info)
{
	struct quipu *q = c->op.q;
	struct profile_key own;
	bool offered;

	/* The choice outlasts the inviter's key, and its place among the contacts. */
	if (!(info->flags & GROUP_CHOSEN) && group_was_chosen(q, info)) {
		info->flags |= GROUP_CHOSEN;
		group_info_save(q, info);
	}
	profile_key_get(q, q->account, &own);
	offered = own.version && info->flags & GROUP_CHOSEN;
	if (!removed_device_may_know_key(q, info)) {
		if (offered)
			offer_key(c->table, q->account, &own);
	} else if (sessions_is_primary(q->sessions) ||
		   (offered && !has_key(c->table, q->account, &own))) {
		request_rekey(q, info);
		c->missing = true;
	}
	prim_wipe(&own, sizeof own);
}

static void on_table(struct runtime_op *op, const struct runtime_response *r)
{
	struct check *c = (struct check *)op;
	struct group_info *info = resume_check(c);
	struct buf entries = BUF_INIT;

	if (!info)
		return;
	/* At another epoch, the table may have members or a key that this device lacks. */
	if (!r->ok || json_integer_value(json_object_get(r->json, "gepoch")) != c->epoch) {
		runtime_op_fail_response(op, r, "cannot fetch the members' profile keys");
		return;
	}
	json_get_buf(json_object_get(r->json, "entries"), &entries);
	merge_entries(c, buf_bytes(&entries));
	buf_release(&entries);
	c->table->after = (uint64_t)json_integer_value(json_object_get(r->json, "position"));
	offer_own_key(c, info);
	upload_entries(c, info);
}

static void release_check(struct runtime_op *op)
{
	struct check *c = (struct check *)op;

	free_table(c->table);
	prim_wipe(c->table_key, sizeof c->table_key);
	if (op->q->member_profiles) {
		op->q->member_profiles->running = false;
		runtime_wake(op->q);
	}
}

static void schedule_retry(struct quipu *q, struct group_info *info)
{
	info->profiles_checked_ms = runtime_steady_ms(q);
	info->profiles_ms = info->profiles_checked_ms + (BACKOFF_MS << info->profile_checks);
	if (info->profile_checks < BACKOFF_DOUBLINGS_MAX)
		info->profile_checks++;
	group_info_save(q, info);
}

/* The next check is scheduled first, so a failure needs no handling. */
static void start_check(struct quipu *q, struct group_info *info, const struct groupstate *s)
{
	static const struct runtime_op_type type = { .size = sizeof(struct check),
						     .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE,
						     .resume = runtime_op_succeed,
						     .release = release_check };
	struct check *c = runtime_op_start(q, &type, NULL);

	if (!c)
		return;
	q->member_profiles->running = true;
	schedule_retry(q, info);
	memcpy(c->table_key, group_info_table_key(info, s), sizeof c->table_key);
	c->group = info->id;
	c->epoch = s->epoch;
	c->retry_ms = info->profiles_ms;
	c->table = load_table(q, s);
	request_table(c, "GET", NULL, on_table);
}

/* ---- Module ------------------------------------------------------------------------------ */

static void on_due(struct quipu *q, struct group_info *info)
{
	const struct groupstate *s = sessions_group_state(q->sessions, info->id);

	if (sessions_group_status(q->sessions, info->id) != SESSIONS_GROUP_CURRENT)
		return;
	if (!is_approved(s, q->account)) {
		info->profiles_ms = 0;
		group_info_save(q, info);
	} else if (info->flags & GROUP_DENIED ||
		   !sessions_group_has_this_device(q->sessions, info->id) ||
		   !timeline_is_accepted(q, info->id)) {
		info->profiles_waiting = true;
	} else if (group_info_table_key(info, s) || adopt_own_key(q, info, s)) {
		start_check(q, info, s);
	} else if (key_is_lost(info)) {
		schedule_retry(q, info);
		request_rekey(q, info);
	} else {
		info->profiles_waiting = true;
	}
}

static void on_poll(struct quipu *q)
{
	struct member_profiles *m = q->member_profiles;
	const struct group_table *t = group_table(q);
	bool connected = runtime_caught_up(q), recheck = clock_us(q->clock) >= m->consent_us;
	uint64_t now = runtime_steady_ms(q);

	if (recheck)
		m->consent_us = clock_us(q->clock) + CONSENT_CHECK_US;
	m->next_ms = 0;
	for (size_t i = 0; i < t->n; i++) {
		struct group_info *info = t->items[i];

		info->profiles_waiting &= !recheck;
		if (info->profiles_ms && info->profiles_ms <= now && !info->profiles_waiting &&
		    connected && !m->running)
			on_due(q, info);
		if (info->profiles_ms > now && (!m->next_ms || info->profiles_ms < m->next_ms))
			m->next_ms = info->profiles_ms;
	}
}

static void on_consent(struct quipu *q, uint64_t conversation)
{
	(void)conversation;
	q->member_profiles->consent_us = 0;
	runtime_wake(q);
}

/* The server may have lost entries, and reuses their positions. */
static void restart_tables(struct quipu *q)
{
	const struct group_table *groups = group_table(q);

	for (size_t i = 0; i < groups->n; i++) {
		const struct groupstate *s = sessions_group_state(q->sessions,
								  groups->items[i]->id);

		if (s)
			update_table(q, s, NULL, true);
	}
}

static void on_sessions(struct quipu *q, const struct sessions_event *ev)
{
	if (ev->type == SESSIONS_EV_RESTORED)
		restart_tables(q);
	if (ev->type == SESSIONS_EV_STATE_KEY || ev->type == SESSIONS_EV_RESTORED)
		group_table_check_profiles(q, 0);
}

static void on_open(struct quipu *q)
{
	q->member_profiles = runtime_alloc(q, sizeof *q->member_profiles);
}

static void on_close(struct quipu *q)
{
	q->member_profiles = NULL;
}

static uint64_t deadline_us(struct quipu *q)
{
	uint64_t at = runtime_is_polling(q) ? q->member_profiles->next_ms : 0;

	return at ? clock_us(q->clock) + (at - min_u64(at, runtime_steady_ms(q))) * 1000 :
		    UINT64_MAX;
}

static bool is_busy(struct quipu *q)
{
	return q->member_profiles->running;
}

const struct runtime_module member_profiles_module = {
	.open = on_open,
	.close = on_close,
	.on_consent = on_consent,
	.on_sessions = on_sessions,
	.poll = on_poll,
	.deadline_us = deadline_us,
	.busy = is_busy,
};
