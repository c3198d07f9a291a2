/* Compares the key log with the device lists that it had before a restore. See used_lists.h. */
#include "client/sessions/used_lists.h"

#include "client/sessions/key_log.h"
#include "client/sessions/manager_impl.h"

#include <string.h>

/* A KEYSTORE_USED_LISTS row is an array of these, oldest first. */
struct used_list {
	uint32_t version;
	uint32_t cluster_epoch; /* of its latest proof */
	uint64_t missing_ms;	/* Unix time since which the log has been too short, or 0 */
	uint8_t hash[SHA256_LEN];
} PACKED;

struct used_lists {
	struct used_list items[USED_LISTS_MAX];
	size_t n;
};

static struct used_lists load(const struct session_manager *m, uint64_t account)
{
	struct used_lists lists = { 0 };
	struct buf b = BUF_INIT;

	if (!sessions_row_get(m, KEYSTORE_USED_LISTS, account, 0, &b) &&
	    b.len <= sizeof lists.items) {
		memcpy(lists.items, b.data, b.len);
		lists.n = b.len / sizeof *lists.items;
	}
	buf_release(&b);
	return lists;
}

static uint32_t pinned_epoch(const struct session_manager *m)
{
	const uint8_t *key;
	const struct keylog_head *head = key_log_head(m, &key);

	return head ? head->epoch : 0;
}

/* Returns the index of the list to drop: the lowest version, if possible one that is proven in
 * `epoch`. The owner cannot publish a later version without seeing the earlier ones. */
static size_t least_needed(const struct used_lists *lists, uint32_t epoch)
{
	const struct used_list *least = lists->items;

	for (const struct used_list *l = least + 1; l < lists->items + lists->n; l++) {
		bool proven = l->cluster_epoch >= epoch;

		if (proven != (least->cluster_epoch >= epoch) ? proven :
								l->version < least->version)
			least = l;
	}
	return (size_t)(least - lists->items);
}

/* Updates a list from the proof. Returns true if the log has given it up. */
static bool is_withdrawn(const struct session_manager *m, struct used_list *list,
			 const struct keylog_result *r)
{
	uint32_t index = list->version - r->first;

	if (list->cluster_epoch >= pinned_epoch(m))
		return false; /* within one epoch, the proofs themselves exclude it */
	if (index < r->n_records) {
		list->cluster_epoch = pinned_epoch(m);
		list->missing_ms = 0;
		return memcmp(list->hash, r->records[index].value, SHA256_LEN) != 0;
	}
	if (list->version <= r->state.versions)
		return false;
	if (!list->missing_ms || list->missing_ms > sessions_now_ms(m))
		list->missing_ms = sessions_now_ms(m);
	return sessions_now_ms(m) - list->missing_ms >= DAY_MS;
}

static void add_latest(const struct session_manager *m, struct used_lists *lists,
		       const struct keylog_result *r)
{
	struct used_list latest = { r->state.versions, pinned_epoch(m), 0, { 0 } };

	for (size_t i = 0; i < lists->n; i++)
		if (lists->items[i].version == latest.version)
			return;
	if (lists->n == USED_LISTS_MAX) {
		size_t i = least_needed(lists, latest.cluster_epoch);

		memmove(lists->items + i, lists->items + i + 1, (--lists->n - i) * sizeof latest);
	}
	memcpy(latest.hash, keylog_last_value(r), SHA256_LEN);
	lists->items[lists->n++] = latest;
}

void used_lists_on_proof(struct session_manager *m, uint64_t account, const struct keylog_result *r)
{
	const struct used_lists old = load(m, account);
	bool has_latest = r->n_records && r->first + r->n_records - 1 == r->state.versions;
	bool erased = has_latest && keymap_is_empty(keylog_last_value(r)), withdrawn = false;
	struct used_lists kept = { 0 };

	for (size_t i = 0; i < old.n; i++) {
		struct used_list list = old.items[i];

		/* An erased account publishes nothing again. Only a further restore can hide a
		 * false erasure from its owner, and then the lists are due again. */
		if (erased) {
			list.cluster_epoch = pinned_epoch(m);
			list.missing_ms = 0;
		}
		if (is_withdrawn(m, &list, r))
			withdrawn = true;
		else
			kept.items[kept.n++] = list;
	}
	if (has_latest)
		add_latest(m, &kept, r);
	if (kept.n != old.n || memcmp(kept.items, old.items, sizeof old.items) != 0)
		sessions_row_put(m, KEYSTORE_USED_LISTS, account, 0, kept.items,
				 kept.n * sizeof *kept.items);
	if (withdrawn)
		sessions_emit(m, SESSIONS_EV_WITHDRAWN, account, NULL);
}

uint32_t used_lists_first_unproven(const struct session_manager *m, uint64_t account)
{
	const struct used_lists lists = load(m, account);
	uint32_t first = 0;

	for (const struct used_list *l = lists.items; l < lists.items + lists.n; l++)
		if (l->cluster_epoch < pinned_epoch(m) && (!first || l->version < first))
			first = l->version;
	return first;
}
