// Shows the peer's video in the browser's floating window, above other tabs and programs.
import { useCall, type CallState } from './state';

export const shownVideo = ({ startedAt, peerMedia, peerVideo }: CallState) =>
  startedAt && peerMedia.camera ? peerVideo : null;

export const hasPictureInPicture = () => !!document.pictureInPictureEnabled;

// The window closes with its element, so this one is independent of the call's screens.
const video = Object.assign(document.createElement('video'), { muted: true, playsInline: true });
video.addEventListener('leavepictureinpicture', () => (video.srcObject = null));

export async function enterPictureInPicture(): Promise<void> {
  if (document.pictureInPictureElement === video) return;
  video.srcObject = shownVideo(useCall.getState());
  await video.play();
  await video.requestPictureInPicture();
}

useCall.subscribe((now, before) => {
  if (shownVideo(now) === shownVideo(before)) return;
  if (document.pictureInPictureElement === video) document.exitPictureInPicture().catch(() => {});
  video.srcObject = null;
  try {
    // Chromium calls this handler when the user leaves the tab.
    navigator.mediaSession.setActionHandler(
      'enterpictureinpicture' as MediaSessionAction,
      shownVideo(now) && (() => enterPictureInPicture().catch(() => {})),
    );
  } catch {
    // Other browsers do not know the action.
  }
});
