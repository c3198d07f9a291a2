/* Defines the list of services that run on every shard. */
#include "media/metadata/fsm.h"
#include "push/state/fsm.h"
#include "services/account/account.h"
#include "services/audit/audit.h"
#include "services/audit/auditors.h"
#include "services/audit/consumer_inherit.h"
#include "services/audit/consumer_offsets.h"
#include "services/auth/auth.h"
#include "services/chat/fanout.h"
#include "services/chat/group.h"
#include "services/chat/inbox.h"
#include "services/contact/contact.h"
#include "services/keys/keylog_relay.h"
#include "services/keys/keys.h"
#include "tools/quipud/service_list.h"

/* Hooks run in this order, which must be the same on every replica. */
const struct service_ops *const quipu_services[] = {
	&account_service, &auth_service,     &keys_service,  &group_service,
	&contact_service, &push_service,     &media_service, &audit_service,
	&auditor_service, &consumer_service, NULL,
};

void quipu_services_start(struct node *node)
{
	inbox_serve(node);
	keylog_relay_start(node);
	consumer_inherit_start(node);
	fanout_start(node);
}
