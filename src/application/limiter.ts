/** `kvorum/limiter` */
export {};
