/* Stores the encrypted profile keys of a group's members. See group_profiles.h. */
#include "services/chat/group_profiles.h"
#include "base/codec/big_endian.h"
#include "services/chat/group.h"

struct profile_entry {
	uint64_t position; /* of the command that stored it */
	uint8_t bytes[CHAT_PROFILE_ENTRY_LEN];
} PACKED;

/* A row of T_GROUP_PROFILE_KEYS. */
struct profiles_row {
	uint64_t position; /* counts the commands */
	struct profile_entry entries[];
} PACKED;

static struct profiles_row *get_row(struct fsm *m, uint64_t group, size_t *n)
{
	uint32_t len;
	struct profiles_row *row = row_get_id(m->store, T_GROUP_PROFILE_KEYS, group, &len);

	*n = row ? (len - sizeof *row) / sizeof *row->entries : 0;
	return row;
}

static struct profiles_row *resize_row(struct fsm *m, uint64_t group, size_t n)
{
	return row_put_id(
		m->store, T_GROUP_PROFILE_KEYS, group,
		(uint32_t)(sizeof(struct profiles_row) + n * sizeof(struct profile_entry)));
}

static bool belongs_to_member(const struct groupstate *s, const uint8_t *entry)
{
	return groupstate_identity(s, get_be64(entry)).list_epoch;
}

void group_profiles_on_change(struct fsm *m, const struct groupstate *s,
			      const struct groupchange *c)
{
	size_t n, kept = 0;
	struct profiles_row *row = get_row(m, s->group, &n);

	for (size_t i = 0; !groupchange_sets_table_key(c) && i < n; i++)
		if (belongs_to_member(s, row->entries[i].bytes))
			memmove(&row->entries[kept++], &row->entries[i], sizeof *row->entries);
	if (kept < n)
		resize_row(m, s->group, kept);
}

void group_profiles_put(struct fsm *m, const struct groupstate *s, uint64_t requester,
			struct bytes entries)
{
	size_t n;
	struct profiles_row *row;

	get_row(m, s->group, &n);
	row = resize_row(m, s->group, n + entries.len / CHAT_PROFILE_ENTRY_LEN);
	row->position++;
	for (size_t at = 0; at < entries.len; at += CHAT_PROFILE_ENTRY_LEN) {
		const uint8_t *entry = entries.data + at;
		size_t i = 0;

		while (i < n && memcmp(row->entries[i].bytes, entry, 8) != 0)
			i++;
		if (i < n ? get_be64(entry) != requester : !belongs_to_member(s, entry))
			continue;
		n += i == n;
		row->entries[i].position = row->position;
		memcpy(row->entries[i].bytes, entry, CHAT_PROFILE_ENTRY_LEN);
	}
	resize_row(m, s->group, n);
}

uint64_t group_profiles_get(struct fsm *m, uint64_t group, uint64_t after, struct buf *out)
{
	size_t n;
	const struct profiles_row *row = get_row(m, group, &n);

	for (size_t i = 0; i < n; i++)
		if (row->entries[i].position > after || after > row->position) /* after a restore */
			buf_put(out, row->entries[i].bytes, CHAT_PROFILE_ENTRY_LEN);
	return row ? row->position : 0;
}
