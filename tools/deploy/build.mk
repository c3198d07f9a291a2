# Packages and images, from the programs that make has built. See README.md.

DEPLOY := build/deploy
IMAGE ?= localhost/quipu
DEB_VERSION ?= $(VERSION)

.PHONY: deb image
deb: programs $(WEB) $(PROGRAMS:%=$(B)/man/%.1) $(PROGRAMS:%=$(B)/completions/%)
	$(Q)B=$(B) tools/deploy/debian/build $(DEPLOY) $(DEB_VERSION) $(PROGRAMS)
image: deb setup-image $(if $(BASE),,$(DEPLOY)/debian.tar)
	$(Q)BASE='$(BASE)' tools/deploy/image/build $(DEPLOY) $(IMAGE) $(VERSION)
$(DEPLOY)/debian.tar: | setup-image
	$(Q)tools/dev/debian-root $@

.PHONY: publish rollout
publish: setup-publish
	$(Q)tools/deploy/publish $(DEPLOY) $(VERSION)
rollout:
	$(Q)tools/deploy/rollout $(VERSION)
