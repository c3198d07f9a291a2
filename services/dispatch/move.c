/* Finds the rule by which each table follows a slot move, and passes its events to the services. */
#include "services/account/account_fsm.h"
#include "services/account/quota_fsm.h"
#include "services/chat/dedupe.h"
#include "services/dispatch/move.h"

static const enum {
	STAYS,
	BY_ID,
	CUSTOM
} table_kinds[ROW_TABLES] = {
#define X(NAME, number, name, moves, purpose) [number] = moves,
#include "services/table.tbl"
#undef X
};

static const struct table_rule *find_table_rule(const struct fsm *m, unsigned table)
{
	static const struct table_rule by_id = { .slot = row_slot_by_id };
	static const struct table_rule *const builtin[] = { &account_table_rule, &dedupe_table_rule,
							    &storage_quota_table_rule };

	if (table_kinds[table] != CUSTOM)
		return table_kinds[table] == BY_ID ? &by_id : NULL;
	for (size_t i = 0; i < sizeof builtin / sizeof *builtin; i++)
		if (builtin[i]->table == table)
			return builtin[i];
	for (const struct service_ops *const *s = m->arg; *s; s++)
		for (const struct table_rule *rule = (*s)->tables; rule && rule->table; rule++)
			if (rule->table == table)
				return rule;
	return NULL; /* the table's service is not in use */
}

static bool key_is_erased(struct fsm *m, uint64_t key)
{
	const struct account_row *row = account_get_row(m, key);

	return row && row->flags & ACCOUNT_ERASED;
}

static uint64_t key_floor(struct fsm *m, uint64_t key)
{
	const struct account_row *row = account_get_row(m, key);

	return row ? row->floor : 0;
}

static void slots_changed(struct fsm *m, const struct slot_transfer *t)
{
	for (const struct service_ops *const *s = m->arg; *s; s++)
		if ((*s)->slots_changed)
			(*s)->slots_changed(m, t);
}

static void record_imported(struct fsm *m, const struct record *record, bool pending)
{
	for (const struct service_ops *const *s = m->arg; *s; s++)
		if ((*s)->record_imported)
			(*s)->record_imported(m, record, pending);
}

static bool record_pending(struct fsm *m, const struct record *record)
{
	for (const struct service_ops *const *s = m->arg; *s; s++)
		if ((*s)->record_pending && (*s)->record_pending(m, record))
			return true;
	return false;
}

static bool may_freeze(struct fsm *m, uint64_t lag_ms)
{
	for (const struct service_ops *const *s = m->arg; *s; s++)
		if ((*s)->may_freeze && !(*s)->may_freeze(m, lag_ms))
			return false;
	return true;
}

static bool drained(struct fsm *m)
{
	for (const struct service_ops *const *s = m->arg; *s; s++)
		if ((*s)->drained && !(*s)->drained(m))
			return false;
	return true;
}

const struct fsm_move_ops services_move_ops = {
	.table_rule = find_table_rule,
	.key_is_erased = key_is_erased,
	.key_floor = key_floor,
	.slots_changed = slots_changed,
	.record_imported = record_imported,
	.record_pending = record_pending,
	.may_freeze = may_freeze,
	.drained = drained,
};
