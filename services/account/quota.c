/* Names the rate and mailbox limits that can reject a send, and converts the quota configuration to
 * batch settings. These are values that the leader copies into each Raft entry that holds a batch
 * of commands, so that all replicas enforce the same limits even if their configurations differ. */
#include "services/account/quota.h"

/* Returns the name of an enum send_limit for a 429 response. "Strangers" are senders that the
 * recipient has not accepted as contacts. */
const char *send_limit_name(uint32_t limit)
{
	switch (limit) {
	case SEND_LIMIT_REQUEST:
		return "non-contact";
	case SEND_LIMIT_QUIET:
		return "non-contact-silent"; /* their receipts and keys, which are not displayed */
	case SEND_LIMIT_POOL:
		return "non-contact-mailbox"; /* the unacknowledged records of all strangers */
	default:
		return "sends";
	}
}

struct fsm_settings quota_to_settings(struct quota_config config)
{
	return (struct fsm_settings){ {
		[QUOTA_SEND_BURST] = config.sends.burst,
		[QUOTA_SEND_INTERVAL_MS] = config.sends.interval_ms,
		[QUOTA_NON_CONTACT_BURST] = config.non_contact.burst,
		[QUOTA_NON_CONTACT_INTERVAL_MS] = config.non_contact.interval_ms,
		[QUOTA_STORAGE_BYTES] = config.storage_bytes,
	} };
}

bool quota_settings_valid(const struct fsm_settings *settings)
{
	const uint64_t *v = settings->value;

	return v[QUOTA_SEND_BURST] <= QUOTA_BURST_MAX &&
	       v[QUOTA_SEND_INTERVAL_MS] <= QUOTA_INTERVAL_MAX_MS &&
	       v[QUOTA_NON_CONTACT_BURST] <= QUOTA_BURST_MAX &&
	       v[QUOTA_NON_CONTACT_INTERVAL_MS] <= QUOTA_INTERVAL_MAX_MS &&
	       v[QUOTA_STORAGE_BYTES] <= QUOTA_STORAGE_MAX;
}
