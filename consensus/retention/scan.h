/* The leader's scan of one sealed segment (retention.h). A node runs one scan at a time, in
 * retention.scan. A scan frees itself when its last proposal has a result. */
#ifndef QUIPU_CONSENSUS_RETENTION_SCAN_H
#define QUIPU_CONSENSUS_RETENTION_SCAN_H

#include "consensus/retention/retention_impl.h"

#define SCAN_RETRY_MS 1000

/* Start a scan of the shard's i-th oldest segment. in_pass makes it the next step of the erasure
 * pass. The scan of a remote segment takes over the `summaries` of remote_scan.h. */
void retention_scan_local(struct shard *s, uint32_t i, bool in_pass);
void retention_scan_remote(struct shard *s, uint32_t i, bool in_pass, struct buf *summaries);

/* Classifies a remote segment by its age alone, because its object is lost or damaged. The devices
 * that wait for it would otherwise wait forever, as would the trims of all later segments. */
void retention_scan_lost(struct shard *s, uint32_t i);

/* Start a scan that reads nothing. It proposes to seal the open segment `seg`, or proposes the
 * outcomes of the erasure pass. */
void retention_scan_roll(struct shard *s, const struct store_segment *seg);
void retention_scan_finish_pass(struct shard *s, const struct store_segment *seg);

/* Handles the result of a proposal, or reads the next slice. now_ms is monotonic. */
void retention_scan_advance(struct retention_scan *scan, uint64_t now_ms);

/* These three functions accept NULL. The first returns false while a slice or a proposal is
 * outstanding. The second ends the scan if it belongs to `s`. The third ends it when no slice can
 * complete any more. */
bool retention_scan_is_ready(const struct retention_scan *scan);
void retention_scan_cancel(struct retention_scan *scan, const struct shard *s);
void retention_scan_close(struct retention_scan *scan);

/* Returns true for the oldest segment whose records are still in their inboxes. */
bool segment_starts_inboxes(const struct shard *s, const struct store_segment *seg);

/* Returns true for the oldest segment that is not cold, once it is old enough for the bucket. */
bool segment_should_cool(struct shard *s, const struct store_segment *seg);

#endif
