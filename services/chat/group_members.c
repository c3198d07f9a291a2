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
#include "base/codec/big_endian.h"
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
#define FORMER_MEMBERS_MAX (2 * CHAT_MEMBERS_MAX)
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

static bool any_held(struct fsm *m, unsigned table, uint64_t group, uint64_t offset,
		     struct bytes held)
{
	uint32_t len = 0;
	const struct member_entry *row = row_get_id(m->store, table, group, &len);

	for (uint32_t i = 0; i < len / sizeof *row; i++)
		if ((!row[i].until || offset < row[i].until) &&
		    held_keys_contain(held, row[i].account))
			return true;
	return false;
}

bool group_has_held_member(struct fsm *m, uint64_t group, uint64_t offset)
{
	struct buf copy = BUF_INIT;
	struct bytes held = policy_copy_held_keys(m, &copy);
	bool found = any_held(m, T_GROUP_MEMBERS, group, offset, held) ||
		     any_held(m, T_GROUP_FORMER_MEMBERS, group, offset, held);

	buf_release(&copy);
	return found;
}

/* Adds ended memberships to the group's row in T_GROUP_FORMER_MEMBERS, which is in the order of
 * their ends. Those without a retained record make room, and then the oldest that are not held. */
static void add_former_members(struct fsm *m, uint64_t group, struct bytes ended)
{
	struct buf all = BUF_INIT, copy = BUF_INIT;
	struct bytes held = policy_copy_held_keys(m, &copy);
	struct member_entry *entries;
	uint32_t len = 0;
	const void *row = row_get_id(m->store, T_GROUP_FORMER_MEMBERS, group, &len);
	size_t n, kept = 0;

	buf_put(&all, row, len);
	buf_put(&all, ended.data, ended.len);
	entries = (struct member_entry *)all.data;
	n = all.len / sizeof *entries;
	for (size_t i = 0; i < n; i++)
		if (entries[i].until > store_trim_offset(m->store) && kept < FORMER_MEMBERS_MAX &&
		    (kept + n - i <= FORMER_MEMBERS_MAX ||
		     held_keys_contain(held, entries[i].account)))
			entries[kept++] = entries[i];
	if (kept)
		memcpy(row_put_id(m->store, T_GROUP_FORMER_MEMBERS, group,
				  (uint32_t)(kept * sizeof *entries)),
		       entries, kept * sizeof *entries);
	buf_release(&copy);
	buf_release(&all);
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
	struct buf b = BUF_INIT, ended = BUF_INIT;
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
			write_member(&ended, account, 0, offset + 1);
		}
	}
	fits = b.len <= 2 * CHAT_MEMBERS_MAX * sizeof *old;
	if (fits) {
		uint8_t *row = row_put_id(m->store, T_GROUP_MEMBERS, state->group, (uint32_t)b.len);

		if (b.len)
			memcpy(row, b.data, b.len);
		if (ended.len)
			add_former_members(m, state->group, buf_bytes(&ended));
	}
	buf_release(&b);
	buf_release(&ended);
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

void group_members_purge(struct fsm *m, const struct moved_row *row)
{
	uint64_t group = get_be64(row->key), end = store_meta(m->store)->next_offset;
	struct buf ended = BUF_INIT;
	uint32_t n_entries;
	const struct member_entry *entries = members_row(m, group, &n_entries);

	for (uint32_t i = 0; i < n_entries; i++)
		if (!entries[i].until)
			write_member(&ended, entries[i].account, 0, end);
	if (ended.len && fsm_transfer(m)->phase == TRANSFER_PURGING)
		add_former_members(m, group, buf_bytes(&ended));
	buf_release(&ended);
}
