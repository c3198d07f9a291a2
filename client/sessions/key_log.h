/* The tree heads of the key transparency logs that a device has pinned, one per initial shard. */
#ifndef QUIPU_CLIENT_SESSIONS_KEY_LOG_H
#define QUIPU_CLIENT_SESSIONS_KEY_LOG_H

#include "client/sessions/manager_impl.h"

struct pinned_key_logs {
	uint32_t shards;	      /* number of shards; 0 until a log is pinned */
	uint8_t key[SIGN_PUBLIC_LEN]; /* verifies all tree heads */
	struct map heads;	      /* shard + 1 -> latest verified tree head */
	bool unsupported;	      /* the server has no key log; not persisted */
	bool pin_lost;		      /* a pinned head was corrupt, so no proof can be verified */
	uint64_t monitored_day;	      /* Unix day of the last check of this account */
};

/* Returns true if two accounts or groups are assumed to be in one shard. */
bool key_log_same_shard(const struct session_manager *m, uint64_t a, uint64_t b);
int key_log_load(struct session_manager *m, uint64_t shard);
/* Rejects all proofs until sessions_key_log_reset(), if the row held a pinned tree head. */
void key_log_on_row_lost(struct session_manager *m, uint64_t id);
void key_log_free(struct session_manager *m);
/* Gossip: attaches the tree head of the recipient's shard to outgoing content. */
void key_log_attach_head(const struct session_manager *m, uint64_t to, struct content *c);
/* Returns the pinned head of the account's shard, or NULL. */
struct keylog_head *key_log_head(const struct session_manager *m, uint64_t account);
void key_log_pin(struct session_manager *m, const struct keylog_head *head);
/* Records that this account's entry has been checked today. */
void key_log_record_monitoring(struct session_manager *m);

#endif
