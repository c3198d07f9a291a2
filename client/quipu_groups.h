/* libquipu: creating, joining and changing groups. The conventions of quipu.h apply. */
#ifndef QUIPU_CLIENT_QUIPU_GROUPS_H
#define QUIPU_CLIENT_QUIPU_GROUPS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

struct quipu;
struct quipu_error;
struct quipu_op;
struct quipu_picture;

#define QUIPU_DESCRIPTION_MAX 2048 /* bytes */

enum quipu_role { QUIPU_ROLE_NONE, QUIPU_ROLE_MEMBER, QUIPU_ROLE_ADMIN };

/* The actions that a group reserves for its admins. */
enum quipu_rule {
	QUIPU_RULE_ADD = 1,  /* adding and approving members */
	QUIPU_RULE_INFO = 2, /* changing the title, picture, description or timer */
	QUIPU_RULE_SEND = 4, /* sending messages */
	QUIPU_RULE_JOIN = 8, /* admitting the accounts that use the invitation code */
};

struct quipu_member {
	uint64_t account;
	enum quipu_role role;
	bool unapproved; /* it can neither read nor write; see quipu_group_approve() */
};
struct quipu_group {
	uint64_t id;
	const char *title;		     /* empty until another member has supplied it */
	const struct quipu_picture *picture; /* never NULL */
	const char *description;
	uint32_t epoch;	      /* number of changes so far */
	uint32_t rules;	      /* enum quipu_rule bits */
	uint32_t timer_s;     /* see quipu_set_timer() */
	enum quipu_role role; /* of this account; QUIPU_ROLE_NONE while it is waiting */
	bool waiting;	      /* this account has asked to join; see quipu_group_join() */
	bool has_invitation;
	size_t n_members;
	const struct quipu_member *members; /* none while this account is waiting */
	size_t n_requests;
	const uint64_t *requests; /* the accounts that are waiting; at most 64 */
};
struct quipu_groups {
	size_t n;
	const struct quipu_group *items;
};
/* Lists the groups that this account belongs to, or has asked to join. */
int quipu_get_groups(struct quipu *q, struct quipu_groups **groups, struct quipu_error *error);
/* Error: QUIPU_ERR_NOT_FOUND. */
int quipu_get_group(struct quipu *q, uint64_t id, struct quipu_group **group,
		    struct quipu_error *error);

/* The following operations complete when the change is in effect and any new title has been sent
 * to the members. They wait through network outages. Errors: QUIPU_ERR_INVALID; QUIPU_ERR_DENIED
 * if this account's role does not allow the change; QUIPU_ERR_BUSY if another change to the group
 * is in progress.
 *
 * A message goes to the members at the time of its transmission. Adding or approving a member
 * therefore fails with QUIPU_ERR_BUSY and the name "unsent-messages" while this device has a
 * pending message, reaction, edit or upload for the group. Retry when those are sent or canceled.
 * Files that another process has not staged yet (QUIPU_EVENT_STAGED) do not count. */
int quipu_group_create(struct quipu *q, const char *title,
		       const struct quipu_picture *picture /* may be NULL */,
		       const uint64_t *members, size_t n, uint64_t *group, struct quipu_op *op);
int quipu_group_add(struct quipu *q, uint64_t group, const uint64_t *accounts, size_t n,
		    struct quipu_op *op);
int quipu_group_remove(struct quipu *q, uint64_t group, const uint64_t *accounts, size_t n,
		       struct quipu_op *op);
/* Works in every state of the group. No member inherits the role, so let the only admin
 * promote another member first. Error: QUIPU_ERR_DENIED with the name "only-admin" if the other
 * admins that quipu_get_group() listed are gone. A second call then leaves nevertheless. */
int quipu_group_leave(struct quipu *q, uint64_t group, struct quipu_op *op);
/* An admin can promote and demote any approved member. Error: QUIPU_ERR_VERIFY if the member's
 * identity key is replaced before the promotion is signed. Demoting oneself can fail like
 * quipu_group_leave(). */
int quipu_group_set_role(struct quipu *q, uint64_t group, uint64_t account, enum quipu_role role,
			 struct quipu_op *op);
int quipu_group_set_rule(struct quipu *q, uint64_t group, enum quipu_rule rule, bool admins_only,
			 struct quipu_op *op);
int quipu_group_set_timer(struct quipu *q, uint64_t group, uint32_t seconds, struct quipu_op *op);
/* A NULL argument keeps that part, and an empty picture or description removes it. Error:
 * QUIPU_ERR_BUSY if the title is kept, but this device has not received the current info yet. */
int quipu_group_set_info(struct quipu *q, uint64_t group, const char *title,
			 const struct quipu_picture *picture, const char *description,
			 struct quipu_op *op);
/* Admits the current identity key of a member that has registered again, or was added before it had
 * keys. The number may belong to another person now, so let the user compare safety numbers. */
int quipu_group_approve(struct quipu *q, uint64_t group, uint64_t account, struct quipu_op *op);
/* Returns a code with which anyone can join, creating one if there is none or `replace` is set.
 * Removing a device revokes the codes of its account. Error: QUIPU_ERR_EXISTS if another device
 * created the current code. */
int quipu_group_invite(struct quipu *q, uint64_t group, bool replace, char **code,
		       struct quipu_op *op);
int quipu_group_revoke_invite(struct quipu *q, uint64_t group, struct quipu_op *op);
/* Under QUIPU_RULE_JOIN, this only asks to join, and shows this account's profile to the admins.
 * quipu_group.waiting is then set until one of them answers, or quipu_group_leave() withdraws the
 * request. Error: QUIPU_ERR_INVALID with the name "group-full", also if too many are waiting. */
int quipu_group_join(struct quipu *q, const char *code, uint64_t *group, struct quipu_op *op);
/* Grants or denies a request to join. Only an admin may. A denied account can ask again, until the
 * code is replaced. Error: QUIPU_ERR_INVALID with the name "no-target" if it is not waiting. */
int quipu_group_answer_request(struct quipu *q, uint64_t group, uint64_t account, bool approve,
			       struct quipu_op *op);

/* A group that a non-contact added this account to. Only its first few messages are delivered
 * until the invitation is accepted. */
struct quipu_invitation {
	uint64_t group, inviter;
};
struct quipu_invitations {
	size_t n;
	const struct quipu_invitation *items;
};
int quipu_get_invitations(struct quipu *q, struct quipu_invitations **list, struct quipu_op *op);
/* Declining also leaves the group. Wait for quipu_sync() first: messages that were sent before the
 * answer but are fetched after it set quipu_conversation.invitation again. Fails with the problem
 * "invitation-changed" if the account is added again during the call. */
int quipu_answer_invitation(struct quipu *q, uint64_t group, bool accept, struct quipu_op *op);

#ifdef __cplusplus
}
#endif

#endif
