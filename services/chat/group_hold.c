/* The hold of a group after a restore, and its postponed notices. See group_hold.h. */
#include "services/chat/group_hold.h"
#include "base/minmax.h"

enum groupchange_action member_notice_action(const struct groupstate *s,
					     const struct member_notice *notice)
{
	/* The new holder may have been admitted before this notice has arrived. */
	if (notice->reregistered &&
	    groupstate_admitted_before(s, notice->account, notice->list_epoch))
		return GROUPCHANGE_REREGISTERED;
	return notice->list_epoch ? GROUPCHANGE_DEVICE : GROUPCHANGE_EVICTED;
}

void group_hold_start(struct fsm *m, struct group_row *row)
{
	row->restore_epoch = fsm_last_restore(m).epoch;
	row->held_until_ms = m->time_ms + GROUP_HOLD_MS;
	row_dirty(m->store, row);
}

bool group_hold_check(struct fsm *m, struct group_row *row)
{
	if (row->restore_epoch < fsm_last_restore(m).epoch)
		group_hold_start(m, row);
	return m->time_ms < fsm_checked_deadline(m, row->held_until_ms, GROUP_HOLD_MS);
}

static void load_notices(struct fsm *m, uint64_t group, struct buf *notices)
{
	uint32_t len = 0;
	const void *row = row_get_id(m->store, T_GROUP_POSTPONED, group, &len);

	if (row)
		buf_put(notices, row, len);
}

static void store_notices(struct fsm *m, uint64_t group, const void *notices, size_t len)
{
	struct group_row *row = row_get_id(m->store, T_GROUP, group, NULL);
	bool had_postponed = row->has_postponed;

	row->has_postponed = len != 0;
	row_dirty(m->store, row);
	if (len)
		memcpy(row_put_id(m->store, T_GROUP_POSTPONED, group, (uint32_t)len), notices, len);
	else if (had_postponed)
		row_del_id(m->store, T_GROUP_POSTPONED, group);
}

static bool is_missing(const struct groupstate *s, const struct member_notice *notice)
{
	uint32_t known = groupstate_identity(s, notice->account).list_epoch;

	if (member_notice_action(s, notice) == GROUPCHANGE_DEVICE)
		return known && known < notice->list_epoch;
	return groupstate_role(s, notice->account) != GROUP_ROLE_NONE;
}

/* This limits the row to three notices per member. */
static bool merge(struct member_notice *into, const struct member_notice *notice)
{
	if (into->account != notice->account || into->reregistered != notice->reregistered ||
	    !into->list_epoch != !notice->list_epoch)
		return false;
	into->list_epoch = (uint32_t)max_u64(into->list_epoch, notice->list_epoch);
	return true;
}

void group_hold_update(struct fsm *m, const struct groupstate *s,
		       const struct member_notice *notice)
{
	struct buf old = BUF_INIT, kept = BUF_INIT;

	load_notices(m, s->group, &old);
	for (size_t at = 0; at < old.len; at += sizeof *notice) {
		struct member_notice *each = (void *)(old.data + at);

		if (notice && merge(each, notice))
			notice = NULL;
		if (is_missing(s, each))
			buf_put(&kept, each, sizeof *each);
	}
	if (notice && is_missing(s, notice))
		buf_put(&kept, notice, sizeof *notice);
	store_notices(m, s->group, kept.data, kept.len);
	buf_release(&old);
	buf_release(&kept);
}

bool group_hold_take(struct fsm *m, uint64_t group, struct member_notice *notice)
{
	struct buf notices = BUF_INIT;
	bool found;

	load_notices(m, group, &notices);
	found = notices.len >= sizeof *notice;
	if (found) {
		memcpy(notice, notices.data, sizeof *notice);
		store_notices(m, group, notices.data + sizeof *notice,
			      notices.len - sizeof *notice);
	}
	buf_release(&notices);
	return found;
}
