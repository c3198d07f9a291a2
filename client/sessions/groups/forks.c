/* Keeps the hash of every epoch of a group. Otherwise the server could hide a fork by appending
 * statements until its hash is forgotten. See forks.h. */
#include "client/sessions/groups/forks.h"

#include <inttypes.h>
#include <stdio.h>

#define HASHES_PER_ROW 64
#define CLAIM_WAIT_MS (GROUP_RECHECKS_MAX * GROUP_RECHECK_US / 1000) /* for a lagging replica */

/* ---- Storage ----------------------------------------------------------------------------- */

uint32_t forks_hash_row(uint32_t epoch)
{
	return GROUP_ROW_HASHES + epoch / HASHES_PER_ROW;
}

static size_t hash_offset(uint32_t epoch)
{
	return (size_t)(epoch % HASHES_PER_ROW) * SENDER_KEY_STATE_HASH;
}

static void store_hashes(struct session_manager *m, const struct sessions_group *g, uint32_t epoch)
{
	sessions_row_put(m, KEYSTORE_GROUP_EPOCHS, g->group, forks_hash_row(epoch),
			 g->forks.hashes.data, g->forks.hashes.len);
}

void forks_store(struct session_manager *m, const struct sessions_group *g)
{
	store_hashes(m, g, g->state.epoch);
}

static void set_claim(struct session_manager *m, struct sessions_group *g, struct group_claim claim)
{
	struct buf b = BUF_INIT;

	g->forks.claim = claim;
	buf_u32(&b, claim.epoch);
	buf_put(&b, claim.hash, sizeof claim.hash);
	buf_u64(&b, claim.member);
	buf_u64(&b, claim.since_ms);
	sessions_row_put(m, KEYSTORE_GROUP_EPOCHS, g->group, GROUP_ROW_CLAIM, b.data,
			 claim.epoch ? b.len : 0);
	buf_release(&b);
}

void forks_load(struct session_manager *m, struct sessions_group *g)
{
	struct group_claim *claim = &g->forks.claim;
	struct buf b = BUF_INIT;
	struct cursor c;

	sessions_row_get(m, KEYSTORE_GROUP_EPOCHS, g->group, forks_hash_row(g->state.epoch),
			 &g->forks.hashes);
	sessions_row_get(m, KEYSTORE_GROUP_EPOCHS, g->group, GROUP_ROW_CLAIM, &b);
	c = cursor_of(b.data, b.len);
	claim->epoch = cursor_u32(&c);
	cursor_copy(&c, claim->hash, sizeof claim->hash);
	claim->member = cursor_u64(&c);
	claim->since_ms = cursor_u64(&c);
	buf_release(&b);
}

/* ---- Epochs that this device has applied ------------------------------------------------- */

static void report_conflict(struct session_manager *m, struct sessions_group *g, uint64_t member)
{
	char reason[32];

	if (g->forks.reported_member == member || groups_origin(m, g) != ORIGIN_MEMBER)
		return;
	g->forks.reported_member = member;
	snprintf(reason, sizeof reason, "group %016" PRIx64, g->group);
	sessions_emit(m, SESSIONS_EV_GROUP_CONFLICT, member, reason);
}

bool forks_hash_differs(const struct session_manager *m, const struct sessions_group *g,
			uint32_t epoch, const uint8_t hash[SENDER_KEY_STATE_HASH])
{
	const size_t at = hash_offset(epoch), n = SENDER_KEY_STATE_HASH;
	const struct buf *row = &g->forks.hashes;
	struct buf older = BUF_INIT;
	bool differs;

	if (forks_hash_row(epoch) != forks_hash_row(g->state.epoch)) {
		sessions_row_get(m, KEYSTORE_GROUP_EPOCHS, g->group, forks_hash_row(epoch), &older);
		row = &older;
	}
	differs = row->len >= at + n && !prim_is_zero(row->data + at, n) &&
		  memcmp(row->data + at, hash, n) != 0;
	buf_release(&older);
	return differs;
}

bool forks_check_hash(struct session_manager *m, struct sessions_group *g, uint64_t member,
		      uint32_t epoch, const uint8_t hash[SENDER_KEY_STATE_HASH])
{
	bool differs = forks_hash_differs(m, g, epoch, hash);

	if (differs)
		report_conflict(m, g, member);
	return !differs;
}

/* ---- Later epochs ------------------------------------------------------------------------ */

bool sessions_group_compare(struct session_manager *m, uint64_t group, uint64_t member,
			    uint64_t epoch, const uint8_t hash[SHA256_LEN])
{
	struct group_claim claim = { .epoch = (uint32_t)epoch,
				     .member = member,
				     .since_ms = sessions_now_ms(m) };
	struct sessions_group *g = groups_find(m, group);

	if (!g || g->only_deferred)
		return true;
	if (epoch > UINT32_MAX)
		return false;
	if (epoch <= g->state.epoch)
		return forks_check_hash(m, g, member, claim.epoch, hash);
	memcpy(claim.hash, hash, sizeof claim.hash);
	if (!g->forks.claim.epoch)
		set_claim(m, g, claim);
	return memcmp(g->forks.claim.hash, hash, sizeof claim.hash) == 0;
}

static void check_claim(struct session_manager *m, struct sessions_group *g)
{
	const struct group_claim claim = g->forks.claim;

	set_claim(m, g, (struct group_claim){ 0 });
	if (claim.epoch > g->state.epoch || forks_hash_differs(m, g, claim.epoch, claim.hash))
		report_conflict(m, g, claim.member);
}

/* Zeros stand for epoch 0, and for the hashes of a row that was corrupt. */
void forks_on_applied(struct session_manager *m, struct sessions_group *g)
{
	struct buf *row = &g->forks.hashes;
	size_t at = hash_offset(g->state.epoch);

	if (!at)
		store_hashes(m, g, g->state.epoch - 1);
	while (row->len < at)
		buf_u8(row, 0);
	row->len = at;
	buf_put(row, g->state.hash, SENDER_KEY_STATE_HASH);
	if (g->forks.claim.epoch == g->state.epoch)
		check_claim(m, g);
}

void forks_on_fetched(struct session_manager *m, struct sessions_group *g)
{
	if (g->forks.claim.fetching)
		check_claim(m, g);
}

void forks_poll(struct session_manager *m, struct sessions_group *g)
{
	struct group_claim *claim = &g->forks.claim;

	if (claim->epoch && groups_has_elapsed(m, claim->since_ms, CLAIM_WAIT_MS))
		groups_start_fetch(m, g, &claim->fetching);
}
