// The exports of the console's vendor/preact.js. The types that tsc infers from the minified code reject correct calls.
type Inputs = readonly unknown[];
type Effect = () => unknown;

export function html(strings: TemplateStringsArray, ...values: unknown[]): object;
export function render(content: unknown, parent: Element): void;
export function useCallback<T extends Function>(callback: T, inputs: Inputs): T;
export function useEffect(effect: Effect, inputs?: Inputs): void;
export function useErrorBoundary(onError?: (error: unknown) => void): [error: unknown, reset: () => void];
export function useLayoutEffect(effect: Effect, inputs?: Inputs): void;
export function useMemo<T>(compute: () => T, inputs: Inputs): T;
export function useReducer<S, A>(reduce: (state: S, action: A) => S, initial: S): [S, (action: A) => void];
export function useRef<T>(initial: T): { current: T };
export function useRef<T = undefined>(): { current: T | undefined };
export function useState<T>(initial: T | (() => T)): [T, (next: T | ((previous: T) => T)) => void];
export function useState<T = undefined>(): [T | undefined, (next: T | undefined) => void];
