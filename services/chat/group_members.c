/* The T_GROUP_MEMBERS row of a group. It is sorted by account and has one entry per membership,
 * which is a range of the group's records. Fan-out therefore finds the members as of each record,
 * however late it runs.
 *
 * The start of a membership must remain meaningful when the group moves. A shard that has never
 * taken part in a move stores an offset, which thus always refers to the group's initial shard.
 * Other shards store the record's sequence number in the group. The end is an offset in the current
 * shard, because ended memberships do not move. */
#include "services/chat/group_members.h"
#include "base/assert.h"
#include "base/proto/message_class.h"
#include "consensus/fsm/policy.h"
#include "services/chat/fanin.h"
#include "services/chat/group.h"
#include "services/chat/group_fsm.h"

struct member_entry {
	uint64_t account;
	uint64_t since; /* start << 8 | role */
	uint64_t until; /* exclusive end offset; 0 for a current member */
} PACKED;
#define START_IS_SEQUENCE (1ull << 55) /* the start is a sequence number, not an offset */

static struct member_entry *members_row(struct fsm *m, uint64_t group, uint32_t *n_entries)
{
	uint32_t len = 0;
	struct member_entry *row = row_get_id(m->store, T_GROUP_MEMBERS, group, &len);

	*n_entries = len / sizeof *row;
	return row;
}

/* Returns the index of the account's first entry, or the index at which it would be inserted. */
static uint32_t search_members(const struct member_entry *row, uint32_t n_entries, uint64_t account)
{
	uint32_t lo = 0, hi = n_entries;

	while (lo < hi) {
		uint32_t mid = (lo + hi) / 2;

		if (row[mid].account < account)
			lo = mid + 1;
		else
			hi = mid;
	}
	return lo;
}

unsigned group_member_role(struct fsm *m, uint64_t group, uint64_t account)
{
	uint32_t n_entries, i;
	const struct member_entry *row = members_row(m, group, &n_entries);

	for (i = search_members(row, n_entries, account);
	     i < n_entries && row[i].account == account; i++)
		if (!row[i].until)
			return (unsigned)(row[i].since & 0xff);
	return 0;
}

bool group_has_held_member(struct fsm *m, uint64_t group)
{
	struct buf copy = BUF_INIT;
	struct bytes held = policy_copy_held_keys(m, &copy);
	uint32_t n_entries, i = 0;
	const struct member_entry *row = members_row(m, group, &n_entries);

	while (i < n_entries && !held_keys_contain(held, row[i].account))
		i++;
	buf_release(&copy);
	return i < n_entries;
}

/* Estimates the total size of the members' copies of one record. */
uint64_t chat_group_copy_bytes(struct fsm *m, uint64_t group, size_t body_len)
{
	uint32_t n_entries;

	members_row(m, group, &n_entries);
	return n_entries * (body_len + CHAT_RECORD_OVERHEAD);
}

/* Returns the record's offset in the group's initial shard, or UINT64_MAX if it was first appended
 * in a later shard. */
static uint64_t initial_offset(struct fsm *m, const struct record *rec)
{
	bool moved = rec->flags & RECORD_MOVED;

	if ((moved ? rec->first_shard : m->shard) != chat_initial_shard(m, rec->key))
		return UINT64_MAX;
	return moved ? rec->first_offset : rec->offset;
}

/* `initial` is the result of initial_offset(). */
static bool entry_covers(const struct member_entry *entry, const struct record *rec,
			 uint64_t initial)
{
	uint64_t start = entry->since >> 8, until = entry->until;

	if (entry->since & GROUP_MEMBER_WAITING && rec->cls != CLASS_EVENT)
		return false;
	if (start & START_IS_SEQUENCE ? rec->n < start - START_IS_SEQUENCE : initial < start)
		return false;
	/* A moved record precedes every change in this shard. */
	return !until || rec->flags & RECORD_MOVED || rec->offset < until;
}

bool group_member_received(struct fsm *m, uint64_t account, const struct record *rec)
{
	uint64_t initial = initial_offset(m, rec);
	uint32_t n_entries, i;
	const struct member_entry *row = members_row(m, rec->key, &n_entries);

	for (i = search_members(row, n_entries, account);
	     i < n_entries && row[i].account == account; i++)
		if (entry_covers(&row[i], rec, initial))
			return true;
	return false;
}

unsigned chat_group_recipients(struct fsm *m, const struct record *rec, uint64_t *members)
{
	uint64_t initial = initial_offset(m, rec);
	uint32_t n_entries, i;
	const struct member_entry *row = members_row(m, rec->key, &n_entries);
	unsigned n_recipients = 0;

	if (!row && chat_group_exists(m, rec->key)) /* even an empty group has the row */
		store_report_missing_row(m->store, T_GROUP_MEMBERS);
	for (i = 0; row && i < n_entries; i++) {
		const struct member_entry *entry = &row[i];
		uint64_t until = entry->until;

		if (!entry_covers(entry, rec, initial))
			continue;
		AN(n_recipients < 2 * CHAT_MEMBERS_MAX);
		members[n_recipients++] = entry->account |
					  (until == rec->offset + 1 ? CHAT_LEAVES : 0);
	}
	return n_recipients;
}

/* Returns the offset before which all records have been copied to their recipients. */
static uint64_t fanout_completed_offset(struct fsm *m)
{
	uint64_t committed, end;

	return chat_fanout_pending(m, &committed, &end) ? committed : UINT64_MAX;
}

static void write_member(struct buf *b, uint64_t account, uint64_t since, uint64_t until)
{
	buf_u64(b, account);
	buf_u64(b, since);
	buf_u64(b, until);
}

static uint8_t stored_role(const struct groupstate *state, unsigned i)
{
	return state->waiting[i] ? GROUP_MEMBER_WAITING : state->roles[i];
}

bool group_members_update(struct fsm *m, const struct groupstate *state, uint64_t offset,
			  uint64_t n)
{
	const uint64_t start = fsm_last_move(m) ? START_IS_SEQUENCE | n : offset;
	uint64_t fanout_done = fanout_completed_offset(m);
	struct buf b = BUF_INIT;
	uint32_t old_n, old_i = 0;
	const struct member_entry *old = members_row(m, state->group, &old_n);
	unsigned new_i = 0;
	bool fits;

	while (old_i < old_n || new_i < state->n) {
		const struct member_entry *entry = old_i < old_n ? &old[old_i] : NULL;
		uint64_t account = entry ? entry->account : UINT64_MAX;
		uint64_t since, until;

		if (!entry ||
		    (new_i < state->n && state->members[new_i] < account)) { /* a new member */
			write_member(&b, state->members[new_i],
				     start << 8 | stored_role(state, new_i), 0);
			new_i++;
			continue;
		}
		since = entry->since;
		until = entry->until;
		old_i++;
		if (until) { /* a former membership */
			if (until > fanout_done)
				write_member(&b, account, since, until);
		} else if (new_i < state->n && state->members[new_i] == account) {
			/* An approved account must not receive the earlier messages either. */
			if (since & GROUP_MEMBER_WAITING && !state->waiting[new_i])
				since = start << 8;
			write_member(&b, account, (since & ~0xffull) | stored_role(state, new_i),
				     0);
			new_i++;
		} else {
			write_member(&b, account, since, offset + 1);
		}
	}
	fits = b.len <= 2 * CHAT_MEMBERS_MAX * sizeof *old;
	if (fits) {
		uint8_t *row = row_put_id(m->store, T_GROUP_MEMBERS, state->group, (uint32_t)b.len);

		if (b.len)
			memcpy(row, b.data, b.len);
	}
	buf_release(&b);
	return fits;
}

/* This shard fans out all records that former members still have to receive. */
void group_members_export(struct fsm *m, const struct moved_row *row, struct buf *value)
{
	const struct member_entry *entries = (const void *)row->value;

	(void)m;
	for (uint32_t i = 0; i < row->len / sizeof *entries; i++)
		if (!entries[i].until)
			buf_put(value, &entries[i], sizeof *entries);
}
