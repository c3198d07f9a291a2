/* Runs the hooks by which the services of a shard's state machine react to each other's changes. */
#include "services/service.h"

void services_record_appended(struct fsm *m, uint32_t account_flags, uint64_t offset)
{
	const struct service_ops *const *s;

	for (s = m->arg; *s; s++)
		if ((*s)->record_appended)
			(*s)->record_appended(m, account_flags, offset);
}

void services_device_removed(struct fsm *m, uint64_t account, uint32_t device)
{
	const struct service_ops *const *s;

	for (s = m->arg; *s; s++)
		if ((*s)->device_removed)
			(*s)->device_removed(m, account, device);
}

void services_account_erased(struct fsm *m, uint64_t account)
{
	const struct service_ops *const *s;

	for (s = m->arg; *s; s++)
		if ((*s)->account_erased)
			(*s)->account_erased(m, account);
}
