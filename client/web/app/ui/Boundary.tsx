import { Component, type ReactNode } from 'react';

interface Props {
  fallback?: ReactNode;
  onError?: (error: unknown) => void;
  /** The children get another attempt when this changes. */
  input?: unknown;
  children: ReactNode;
}

/** Confines a rendering error to its children, so that one message cannot take down the app. */
export class Boundary extends Component<Props, { failed: boolean }> {
  state = { failed: false };

  static getDerivedStateFromError = () => ({ failed: true });

  componentDidCatch(error: unknown) {
    this.props.onError?.(error);
  }

  componentDidUpdate(previous: Props) {
    if (this.state.failed && previous.input !== this.props.input) this.setState({ failed: false });
  }

  render() {
    return this.state.failed ? this.props.fallback : this.props.children;
  }
}
