/** `kvorum/unstorage` */
export {};
