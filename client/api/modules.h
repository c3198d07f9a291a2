/* The features of libquipu, which a host passes to runtime_open(). */
#ifndef QUIPU_CLIENT_API_MODULES_H
#define QUIPU_CLIENT_API_MODULES_H

#include "client/runtime/runtime.h"

/* Each is defined in the directory of its feature. */
extern const struct runtime_module account_module, presence_module, numbers_module,
	contact_list_module, contacts_module, timer_recovery_module, own_profile_module,
	profiles_module, groups_module, member_profiles_module, attachments_module, timeline_module,
	conversations_module, history_transfer_module, calls_module, backup_module,
	primary_role_module;

extern const struct runtime_module *const api_modules[]; /* ends with NULL */

#endif
