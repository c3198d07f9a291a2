/* Detects duplicates and gaps in the fan-out commands (group.h) that a shard receives. Call these
 * functions only while a command is applied. */
#ifndef QUIPU_SERVICES_CHAT_FANIN_H
#define QUIPU_SERVICES_CHAT_FANIN_H

#include "services/chat/group.h"
#include "services/service.h"

/* The state of one chat_copy or chat_notice. */
struct fanin {
	struct fsm *fsm;
	const struct chat_source *source;
	bool by_slot;		      /* the shard has taken part in a slot move */
	struct chat_position applied; /* of the stream from the source shard */
};

/* Starts a command. `source` must outlive `in`. Returns false if the command's predecessor has not
 * been applied, or if its cluster epoch is outdated. */
bool fanin_begin(struct fanin *in, struct fsm *m, const struct chat_source *source);

/* Records the delivery to `recipient`, whose slot the shard must own. Call it for each recipient in
 * ascending order. Returns false for a duplicate. */
bool fanin_accept(struct fanin *in, uint64_t recipient);

/* Saves the stream's position after the last recipient. */
void fanin_end(struct fanin *in);

/* Implement table_rule.slot for T_FANIN_SLOT, and table_rule.import_row for T_FANIN_POSITION. */
uint32_t fanin_row_slot(const uint8_t *key, unsigned key_len);
void fanin_import_position(struct fsm *m, const struct moved_row *row);

/* Returns the shard that owned `key` when the cluster was created. The key's rows must be in this
 * shard. */
uint32_t chat_initial_shard(struct fsm *m, uint64_t key);

#endif
