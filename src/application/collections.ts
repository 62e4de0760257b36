/** `kvorum/collections` */
export {};
