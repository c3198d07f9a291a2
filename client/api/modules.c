/* Lists the modules of libquipu in the order in which their hooks run. */
#include "client/api/modules.h"

/* Names and groups come before the timeline, which consults them. Calls come after it, so
 * that their signals follow the messages that they refer to. Attachments come before it, because
 * they delete files only when no transaction is open, and its event callbacks may open one. */
const struct runtime_module *const api_modules[] = {
	&account_module,	 &presence_module,	   &numbers_module,
	&contact_list_module,	 &contacts_module,	   &timer_recovery_module,
	&own_profile_module,	 &profiles_module,	   &groups_module,
	&member_profiles_module, &attachments_module,	   &timeline_module,
	&conversations_module,	 &history_transfer_module, &calls_module,
	&backup_module,		 &primary_role_module,	   NULL,
};
