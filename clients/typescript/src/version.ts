/** The release of this package. It runs only with the core of the same release. */
export const VERSION = "0.11.0";
